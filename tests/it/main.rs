//! The integration test binary.

// `cfg(test)` tells clippy that helper functions are tests too.
#[cfg(test)]
mod architecture;
#[cfg(test)]
mod binary;
#[cfg(test)]
mod captured;
#[cfg(test)]
mod cluster_edge;
#[cfg(test)]
mod compatibility;
#[cfg(test)]
mod connect;
#[cfg(test)]
mod contract;
#[cfg(test)]
mod dice;
#[cfg(test)]
mod e2e;
#[cfg(test)]
mod eventually;
#[cfg(test)]
mod hook;
#[cfg(test)]
mod krew;
#[cfg(test)]
mod kubeconfigs;
#[cfg(test)]
mod metrics;
#[cfg(test)]
mod mortal;
#[cfg(test)]
mod parsers;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod runs;
#[cfg(test)]
mod tls;
