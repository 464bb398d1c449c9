//! Commands that also read or write a repository.
