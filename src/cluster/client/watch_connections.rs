//! Spreads watches over HTTP/2 connections. The API server allows 100 streams on each, and hyper makes a further one
//! wait for a free stream instead of opening another connection. A watch would wait for minutes.

use std::sync::Arc;

/// Leaves room for watches that have been dropped, but that the server still counts.
const WATCHES_PER_CONNECTION: usize = 80;

/// A client that is never used opens no connection.
const MAX_CONNECTIONS: usize = 32;

/// Clients with one connection each.
pub(super) struct WatchConnections<C>(Vec<Arc<C>>);

impl<C> WatchConnections<C> {
    pub(super) fn new<E>(client: impl Fn() -> Result<C, E>) -> Result<Self, E> {
        (0..MAX_CONNECTIONS).map(|_| client().map(Arc::new)).collect::<Result<_, _>>().map(Self)
    }

    /// The first client that has room. The watch counts until the result is dropped.
    pub(super) fn reserve(&self) -> Arc<C> {
        let watches = |client: &Arc<C>| Arc::strong_count(client) - 1;
        let client = self.0.iter().min_by_key(|client| watches(client) / WATCHES_PER_CONNECTION);
        Arc::clone(client.expect("there are clients"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_connection_is_used_only_while_the_first_is_full() {
        let connections = WatchConnections(vec![Arc::new("first"), Arc::new("second")]);
        let mut watches = (0..WATCHES_PER_CONNECTION).map(|_| connections.reserve()).collect::<Vec<_>>();
        assert!(watches.iter().all(|client| **client == "first"));
        assert_eq!(*connections.reserve(), "second");
        watches.pop();
        assert_eq!(*connections.reserve(), "first");
    }
}
