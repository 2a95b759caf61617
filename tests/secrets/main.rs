//! URLs, keys and settings as people mistype them: no message shows a secret, and each names the cause.

mod messages;
mod pages;
mod stores;
mod sweep;
mod typed;

use testkit::logged;
