//! Leaders and scheduled jobs.

mod bounds;
mod changed_schedules;
mod failed_nodes;
mod failed_runs;
mod lateness;
mod leader;
mod nights;
mod panicking_drop;
mod refused_duties;
mod run_for;
mod scheduled;
mod spawned;
mod testing_page;
mod two_jobs;
mod until_done;
mod zone_files;
