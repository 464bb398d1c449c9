//! What becomes of the product's requests: the weather of the API server, and the end of a process at one of its writes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kapr::sandbox::{Failure, Fault, Phase, Seen};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::dice::Dice;
use crate::checker::Witness;
use crate::scenario::Weather;

/// A process dies at one of its writes.
struct Doom {
    name: String,
    /// So many writes from now.
    writes: usize,
    after: bool,
    /// The request at which it dies.
    at: Option<u64>,
    is_dead: bool,
}

pub struct Sky {
    seed: u64,
    witness: Arc<Mutex<Witness>>,
    spells: Mutex<Vec<(Weather, Instant)>>,
    doom: Mutex<Option<Doom>>,
    died: Notify,
}

impl Sky {
    pub fn new(seed: u64, witness: Arc<Mutex<Witness>>) -> Self {
        Self { seed, witness, spells: Mutex::default(), doom: Mutex::default(), died: Notify::new() }
    }

    pub fn turns(&self, weather: Weather, lasts: Duration) {
        self.spells.lock().unwrap().push((weather, Instant::now() + lasts));
    }

    pub fn dooms_at(&self, name: &str, writes: usize, after: bool) {
        *self.doom.lock().unwrap() = Some(Doom { name: name.to_owned(), writes, after, at: None, is_dead: false });
    }

    /// Comes back when a process has died.
    pub async fn dooms(&self) {
        self.died.notified().await;
    }

    /// Who it was.
    pub fn doomed(&self) -> Option<String> {
        self.doom.lock().unwrap().take_if(|doom| doom.is_dead).map(|doom| doom.name)
    }

    pub fn meets(&self, phase: Phase, seen: &Seen) -> Fault {
        if seen.user_agent.starts_with("sandbox/") {
            return Fault::None;
        }
        if matches!(phase, Phase::After(200..300)) && seen.is_write() && seen.path.ends_with("/eviction") {
            let pod = seen.path.rsplit('/').nth(1).unwrap_or_default();
            self.witness.lock().unwrap().evicts(pod);
        }
        if self.kills(phase, seen) {
            self.died.notify_one();
            return Fault::Hang;
        }
        let now = Instant::now();
        let spells = self.spells.lock().unwrap();
        let weather = spells.iter().filter(|(_, until)| now < *until).map(|(weather, _)| *weather).next_back();
        weather.map_or(Fault::None, |weather| self.fault(weather, phase, seen))
    }

    fn kills(&self, phase: Phase, seen: &Seen) -> bool {
        let mut doom = self.doom.lock().unwrap();
        let Some(doom) = doom.as_mut().filter(|doom| !doom.is_dead) else { return false };
        let name = format!("fieldManager={}", doom.name);
        if phase == Phase::Before && seen.is_write() && seen.query.split('&').any(|pair| pair == name) {
            doom.writes = doom.writes.saturating_sub(1);
            if doom.writes == 0 {
                doom.at.get_or_insert(seen.number);
            }
        }
        doom.is_dead = doom.at == Some(seen.number) && doom.after == (phase != Phase::Before);
        doom.is_dead
    }

    /// The same request meets the same fault in every play of the world.
    fn fault(&self, weather: Weather, phase: Phase, seen: &Seen) -> Fault {
        let before = phase == Phase::Before;
        let mut dice = Dice(self.seed ^ (seen.number << 8) ^ u64::from(before));
        dice.roll(2);
        match weather {
            Weather::Silent => Fault::Hang,
            Weather::Late if before => Fault::Delay(Duration::from_millis(dice.roll(3000))),
            Weather::LosesAnswers if dice.roll(3) == 0 => Fault::Drop,
            Weather::Errors if before => match dice.roll(6) {
                0 => Fault::Answer(Failure::new(500, "InternalError", "etcdserver: request timed out")),
                1 => Fault::Answer(Failure::new(429, "TooManyRequests", "please try again later").retry_after(1)),
                2 => Fault::Answer(Failure::new(503, "ServiceUnavailable", "apiserver is shutting down")),
                _ => Fault::None,
            },
            Weather::Late | Weather::LosesAnswers | Weather::Errors => Fault::None,
        }
    }
}
