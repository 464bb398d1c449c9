//! The flags that turn a change in requests into money.

use clap::{ArgGroup, Args};

use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::status::report::Prices;

#[derive(Args, Clone, Debug, Default)]
#[command(group = ArgGroup::new("price").args(["cpu_price", "memory_price"]).multiple(true))]
pub struct PriceFlags {
    /// Monthly price of one core
    #[arg(long, value_name = "AMOUNT", value_parser = parse_price)]
    pub cpu_price: Option<Decimal>,
    /// Monthly price of one GiB of memory
    #[arg(long, value_name = "AMOUNT", value_parser = parse_price)]
    pub memory_price: Option<Decimal>,
    /// Currency name or symbol to show with the prices
    #[arg(long, value_name = "NAME", value_parser = parse_currency, requires = "price")]
    pub currency: Option<String>,
}

impl PriceFlags {
    pub(crate) fn prices(&self) -> Option<Prices> {
        let prices = Prices { cpu: self.cpu_price, memory: self.memory_price, currency: self.currency.clone() };
        prices.cpu.or(prices.memory).map(|_| prices)
    }
}

fn parse_price(text: &str) -> Result<Decimal, String> {
    let price = text.parse::<Decimal>().ok().filter(|price| *price >= Decimal::ZERO && !text.ends_with('%'));
    price.ok_or_else(|| "expected an amount of money, such as 25 or 3.50".to_owned())
}

/// Accepts only names such as `EUR`, `$` or `€`, because they are written into the report unescaped.
fn parse_currency(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_alphabetic() || "$€£¥₹₩₺₽₴₪".contains(c);
    let is_name = (1..=8).contains(&text.chars().count()) && text.chars().all(is_allowed);
    if is_name { Ok(text.to_owned()) } else { Err("expected a short name, such as EUR".to_owned()) }
}
