//! The command `distlock`, tried as people use it: from shells, at terminals, with signals.

// Each promise has a test that was seen to fail without it.

mod advice;
mod diagnosis;
mod doctor;
#[cfg(feature = "mysql")]
mod doctor_mysql;
mod doctor_postgres;
mod doctor_redis;
mod generate;
mod interface;
mod jobs;
mod kit;
mod look;
mod outages;
mod replicas;
mod run;
mod secrets;
mod stores;
mod terminal;
#[cfg(target_os = "linux")]
mod two_users;
mod typed;
mod unchecked;
mod watch;
