//! Helpers shared by the integration tests.

#[cfg(test)]
mod crashing_lifecycle;
#[cfg(test)]
mod eventually;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod rng;
#[cfg(test)]
mod tls;
