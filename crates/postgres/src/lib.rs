//! A PostgreSQL client for sinks and logins.
