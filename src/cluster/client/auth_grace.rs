//! The grace period after an API server restart. Until the server has synced roles and service accounts, it rejects all
//! but cluster admins. A 401 or 403 in this window is transient, not a revoked permission.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;

/// The length of the grace period.
pub(crate) const AUTH_GRACE_PERIOD: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct AuthGrace(Mutex<ServerState>);

#[derive(Default)]
enum ServerState {
    #[default]
    Up,
    Unreachable,
    Recovered(Instant),
}

impl AuthGrace {
    /// Records that the server was unreachable. The grace period starts with its next response.
    pub(crate) fn mark_unreachable(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = ServerState::Unreachable;
    }

    /// Records a response and returns whether it is a 401 or 403 within the grace period.
    pub(crate) fn is_transient_rejection(&self, status: StatusCode) -> bool {
        let mut server = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let ServerState::Unreachable = *server {
            *server = ServerState::Recovered(Instant::now());
        }
        matches!(status.as_u16(), 401 | 403)
            && matches!(*server, ServerState::Recovered(at) if at.elapsed() < AUTH_GRACE_PERIOD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn auth_errors_are_transient_only_right_after_a_restart() {
        let grace = AuthGrace::default();
        assert!(!grace.is_transient_rejection(StatusCode::FORBIDDEN));
        grace.mark_unreachable();
        tokio::time::advance(Duration::from_mins(1)).await;
        assert!(
            grace.is_transient_rejection(StatusCode::FORBIDDEN) && !grace.is_transient_rejection(StatusCode::NOT_FOUND)
        );
        tokio::time::advance(AUTH_GRACE_PERIOD).await;
        assert!(!grace.is_transient_rejection(StatusCode::FORBIDDEN));
    }
}
