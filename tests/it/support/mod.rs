//! Helpers shared by the integration tests.

pub mod cpu_load;
#[cfg(test)]
pub mod effort;
#[cfg(test)]
pub mod eventually;
#[cfg(test)]
pub mod proxy;
#[cfg(test)]
pub mod tls;
