//! Leaders and scheduled jobs.

mod failed_runs;
mod leader;
mod panicking_drop;
mod refused_duties;
mod scheduled;
mod two_jobs;
mod zone_files;
