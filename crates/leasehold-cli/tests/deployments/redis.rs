//! Redis, Sentinel, Cluster and Redlock.
