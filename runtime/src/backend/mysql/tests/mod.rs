//! Tests specific to MariaDB and MySQL, on a real server.

mod contention;
mod database;
mod faults;
#[path = "../../../../../tests/support/mariadb.rs"]
mod mariadb;
mod tables;

pub(crate) use self::database::Database;
use crate::backend::contract::storage;
