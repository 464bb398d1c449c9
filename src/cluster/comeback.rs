//! The grace period after an API server restart. Until the server has synced roles and service accounts, it rejects all
//! but cluster admins. A 401 or 403 in this window is transient, not a revoked permission.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;

/// The length of the grace period.
pub(super) const READS_ROLES: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Comeback(Mutex<Server>);

#[derive(Default)]
enum Server {
    #[default]
    There,
    Away,
    Back(Instant),
}

impl Comeback {
    /// Records that the server was unreachable. The grace period starts with its next response.
    pub(super) fn expect(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Server::Away;
    }

    /// Records a response and returns whether it is a 401 or 403 within the grace period.
    pub(super) fn is_early(&self, status: StatusCode) -> bool {
        let mut server = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Server::Away = *server {
            *server = Server::Back(Instant::now());
        }
        matches!(status.as_u16(), 401 | 403) && matches!(*server, Server::Back(at) if at.elapsed() < READS_ROLES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn auth_errors_are_transient_only_right_after_a_restart() {
        let comeback = Comeback::default();
        assert!(!comeback.is_early(StatusCode::FORBIDDEN));
        comeback.expect();
        tokio::time::advance(Duration::from_mins(1)).await;
        assert!(comeback.is_early(StatusCode::FORBIDDEN) && !comeback.is_early(StatusCode::NOT_FOUND));
        tokio::time::advance(READS_ROLES).await;
        assert!(!comeback.is_early(StatusCode::FORBIDDEN));
    }
}
