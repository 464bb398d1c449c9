//! Evictions, on their own and as the fallback of a rollout, and their responders.
