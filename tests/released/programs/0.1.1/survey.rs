//! The module `survey`.

use std::iter::Sum;
use std::time::Duration;

use distlock::survey::{
    Count, HolderReport, LockReport, LockState, Monitor, Order, Overview, Survey, Trouble,
    WaiterReport,
};
use distlock::{IntoLockKey, LockClient, LockError, LockHolder, LockKind, LockOwner};

use crate::{compared, copied, data, displayed, hashed, ordinary};

fn survey(survey: Survey) -> impl Future<Output = Result<Overview, LockError>> + Send {
    ordinary::<Survey>();
    let _: fn(&LockClient, &str) -> Survey = LockClient::survey;
    let _: fn(Survey, Duration) -> Survey = Survey::observe;
    let _: fn(Survey) -> Monitor = Survey::follow;
    Survey::once(survey)
}

fn diagnose(
    client: &LockClient,
    key: impl IntoLockKey + Send,
) -> impl Future<Output = Result<LockReport, LockError>> + Send {
    LockClient::diagnose(client, key, Duration::ZERO)
}

fn diagnose_here(
    client: &LockClient,
    key: impl IntoLockKey,
) -> impl Future<Output = Result<LockReport, LockError>> {
    LockClient::diagnose(client, key, Duration::ZERO)
}

fn monitor<'a>(monitor: &Monitor, keys: impl IntoIterator<Item = &'a str>) {
    ordinary::<Monitor>();
    let _: fn(&Monitor) -> Monitor = Clone::clone;
    let _: fn(&Monitor) -> Overview = Monitor::overview;
    let _: fn(&Monitor, &LockHolder) = Monitor::forget;
    Monitor::focus(monitor, keys)
}

fn overview(overview: Overview) {
    data::<Overview>();
    let _: fn() -> Overview = Default::default;
    let _: fn(&mut Overview, Order) = Overview::sort;
    let _: fn(&mut Overview, &str) = Overview::filter;
    let _: fn(&Overview) -> Count = Overview::callers;
    let _: fn(&Overview) -> usize = Overview::problems;
    let _: (Vec<LockReport>, bool) = (overview.locks, overview.is_complete);
    let _: (Option<Trouble>, Vec<String>) = (overview.trouble, overview.notes);
}

fn trouble(trouble: Trouble) -> (String, Duration) {
    data::<Trouble>();
    (trouble.reason, trouble.stale_for)
}

fn order() -> [Order; 5] {
    data::<Order>();
    copied::<Order>();
    compared::<Order>();
    [Order::default(), Order::Key, Order::Oldest, Order::LeastLeft, Order::MostWaiters]
}

fn lock(lock: LockReport) {
    data::<LockReport>();
    let _: fn(&LockReport) -> Option<Duration> = LockReport::age;
    let _: fn(&LockReport) -> Duration = LockReport::remaining;
    let _: fn(&LockReport) -> Option<Duration> = LockReport::longest_wait;
    let _: (String, Option<String>) = (lock.key, lock.name);
    let _: (LockState, Option<String>) = (lock.state, lock.explanation);
    let _: (Vec<HolderReport>, Vec<WaiterReport>) = (lock.holders, lock.waiters);
    let _: (Count, Vec<LockOwner>, Option<usize>) = (lock.callers, lock.queue, lock.queue_length);
}

fn holder(report: HolderReport) -> (LockHolder, LockState, Duration, Option<Duration>, bool) {
    data::<HolderReport>();
    (report.holder, report.state, report.lease, report.usual_hold, report.is_own)
}

fn waiter(report: WaiterReport) -> (String, Option<LockKind>, Count, Option<Duration>, bool) {
    data::<WaiterReport>();
    (report.instance, report.kind, report.callers, report.waited, report.stands_by)
}

fn count(count: Count) -> usize {
    data::<Count>();
    copied::<Count>();
    compared::<Count>();
    displayed::<Count>();
    let _: fn(Count) -> usize = Count::known;
    let _: Count = Sum::sum([count].into_iter());
    match count {
        Count::Exactly(count) | Count::AtLeast(count) => count,
    }
}

/// Scripts find these words in the command's JSON.
#[test]
fn states_keep_their_words_and_their_order() {
    use LockState::{
        Detached, Foreign, Free, Held, LongHold, LongWait, NotRenewed, Resting, Silent,
    };
    data::<LockState>();
    copied::<LockState>();
    hashed::<LockState>();
    let _: [fn(LockState) -> bool; 2] = [LockState::is_problem, LockState::is_stuck];
    let mut states =
        [Free, Foreign, Resting, Detached, Held, LongWait, LongHold, NotRenewed, Silent];

    states.sort();

    assert_eq!(
        states.map(|state| state.to_string()).join(", "),
        "silent, not renewed, long hold, long wait, held, detached, resting, foreign, free"
    );
}
