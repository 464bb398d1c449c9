//! Commands that need only the cluster.
