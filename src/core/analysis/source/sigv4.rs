//! The setting `--prometheus-sigv4`, and what the host of an Amazon store says about it.

use std::fmt;
use std::str::FromStr;

pub(crate) const FLAG: &str = "--prometheus-sigv4";

/// Amazon Managed Service for Prometheus.
const DEFAULT_SERVICE: &str = "aps";

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SigV4 {
    /// What is `None` follows from the host.
    Requested { region: Option<String>, service: Option<String> },
    /// A record says that its run was signed. Only the user may ask for that again.
    NotStored,
}

/// What a signature is valid for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SigningScope {
    pub region: String,
    pub service: String,
}

impl SigningScope {
    /// `None` unless it is a public, FIPS or VPC endpoint of one of Amazon's two stores.
    pub(crate) fn of_host(host: &str) -> Option<Self> {
        let domains = [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".api.aws"];
        let name = domains.into_iter().find_map(|domain| host.strip_suffix(domain))?;
        let mut parts = name.trim_end_matches(".vpce").rsplit('.');
        let region = parts.next()?;
        let service = match parts.next()?.trim_end_matches("-fips") {
            "aps-workspaces" => DEFAULT_SERVICE,
            "monitoring" => "monitoring",
            _ => return None,
        };
        Some(Self { region: region.to_owned(), service: service.to_owned() })
    }
}

impl SigV4 {
    pub(crate) fn scope(&self, host: &str) -> Result<SigningScope, String> {
        let Self::Requested { region, service } = self else { return Err(format!("pass {FLAG} again")) };
        let implied = SigningScope::of_host(host);
        let region = region.as_ref().or(implied.as_ref().map(|scope| &scope.region));
        let service = service.as_ref().or(implied.as_ref().map(|scope| &scope.service));

        let region = region.ok_or_else(|| format!("its host names no AWS region: pass {FLAG}=REGION[/SERVICE]"))?;
        Ok(SigningScope { region: region.clone(), service: service.map_or(DEFAULT_SERVICE, String::as_str).to_owned() })
    }
}

impl FromStr for SigV4 {
    type Err = &'static str;

    /// `true` is the flag without a value.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "true" {
            return Ok(Self::Requested { region: None, service: None });
        }

        let (region, service) = text.split_once('/').map_or((text, None), |(region, service)| (region, Some(service)));
        if !is_name(region) || !region.contains('-') || !service.is_none_or(is_name) {
            return Err("expected REGION or REGION/SERVICE, such as eu-west-1/aps");
        }
        Ok(Self::Requested { region: Some(region.to_owned()), service: service.map(str::to_owned) })
    }
}

/// The flag with its value.
impl fmt::Display for SigV4 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Requested { region: Some(region), service: Some(service) } => write!(f, "{FLAG}={region}/{service}"),
            Self::Requested { region: Some(region), service: None } => write!(f, "{FLAG}={region}"),
            Self::Requested { region: None, .. } | Self::NotStored => f.write_str(FLAG),
        }
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[rstest::rstest]
    #[case("true", "aps-workspaces.eu-west-1.amazonaws.com", Some("eu-west-1/aps"))]
    #[case("true", "monitoring-fips.us-east-2.api.aws", Some("us-east-2/monitoring"))]
    #[case("true", "vpce-1-a.aps-workspaces.us-east-1.vpce.amazonaws.com", Some("us-east-1/aps"))]
    #[case("true", "prometheus-1.eu-west-1.elb.amazonaws.com", None)]
    #[case("true", "aps-workspaces.eu-west-1.example.com", None)]
    #[case("us-east-1", "monitoring.eu-west-1.amazonaws.com", Some("us-east-1/monitoring"))]
    #[case("us-east-1", "localhost", Some("us-east-1/aps"))]
    #[case("us-east-1/other", "localhost", Some("us-east-1/other"))]
    #[case("us-east-1/", "localhost", None)]
    #[case("false", "localhost", None)]
    fn the_host_supplies_what_the_flag_omits(#[case] flag: &str, #[case] host: &str, #[case] want: Option<&str>) {
        let scope = flag.parse::<SigV4>().ok().and_then(|setting| setting.scope(host).ok());
        assert_eq!(scope.map(|scope| format!("{}/{}", scope.region, scope.service)).as_deref(), want);
    }
}
