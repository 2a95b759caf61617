//! The library's scripts, by which a proxy finds the request that a test is about.

use redis::Script;

macro_rules! text {
    ($($file:literal)+) => {
        concat!($(include_str!(concat!("../../runtime/src/backend/redis/lua/", $file))),+)
    };
}

pub(crate) const CONTEND: &str = text!("now.lua" "contend.lua" "queue.lua");
pub(crate) const DRAW: &str = text!("draw.lua");
pub(crate) const RELEASE: &str =
    text!("now.lua" "release.lua" "release_one.lua" "release_each.lua");
pub(crate) const RENEW: &str = text!("renew.lua");
pub(crate) const RENEW_TOGETHER: &str = text!("renew_together.lua");

/// How a request that runs the script begins.
pub(crate) fn call_of(script: &str) -> String {
    format!("EVALSHA {}", Script::new(script).get_hash())
}
