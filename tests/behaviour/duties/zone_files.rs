//! Machines whose files of time zones differ agree on a job's ticks.

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs, thread};

use distlock::LockClient;

use crate::common::literal;

#[test]
fn ticks_do_not_depend_on_the_zone_files_of_the_machine() {
    if env::var_os(HAS_WRONG_FILES).is_none() {
        return repeat_with_wrong_files();
    }
    let new_year = UNIX_EPOCH + Duration::from_hours(482136);
    let hour_of_noon = |zone| {
        let job = LockClient::in_memory().job(literal("job")).cron("0 12 * * *", zone).unwrap();
        let tick = job.ticks_after(new_year).unwrap().next().unwrap();
        tick.duration_since(new_year).unwrap().as_secs() / 3_600
    };

    assert_eq!(hour_of_noon("Europe/Berlin"), 11);
    assert_eq!(hour_of_noon("Europe/Atlantis"), 7, "only the machine knows this zone");
}

/// Runs the current test in a process whose files put two zones five hours ahead of UTC.
fn repeat_with_wrong_files() {
    // The format of RFC 8536: a header with six counts, one type of local time, and its name.
    let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
    let block =
        [&b"TZif2"[..], &[0; 15], &counts, &18_000_i32.to_be_bytes(), b"\0\0XYZ\0"].concat();
    let file = [&block[..], &block, b"\nXYZ-5\n"].concat();
    let folder = testkit::server_folder();
    fs::create_dir(folder.path().join("Europe")).unwrap();
    for zone in ["Europe/Berlin", "Europe/Atlantis"] {
        fs::write(folder.path().join(zone), &file).unwrap();
    }
    let mut test = Command::new(env::current_exe().unwrap());
    test.args(["--exact", thread::current().name().unwrap()]);

    let done = test.env(HAS_WRONG_FILES, "1").env("TZDIR", folder.path()).output().unwrap();

    assert!(String::from_utf8_lossy(&done.stdout).contains(" 1 passed;"), "{done:?}");
}

const HAS_WRONG_FILES: &str = "DISTLOCK_TEST_HAS_WRONG_ZONE_FILES";
