//! Orders whose lock is detached, and attached again for the work. Some callers hang up.

use tokio::time::Instant;

use crate::instance::Instance;
use crate::time::seconds;
use crate::work::{answer, write};

pub(super) async fn serve(it: Instance) {
    it.arrivals(order).await;
}

async fn order(mut it: Instance) {
    let (key, time, asked) = (it.draw_key(), it.draw_work(), Instant::now());
    let patience = it.draw_patience(true) + it.program.one_way * 4;
    let call = async {
        let detached = it.lock("order", key).acquire().await?.detach(seconds(30)).await?;
        if it.program.is("put-back") {
            it.locks.attach(&detached).await?.put_back(&detached, seconds(30)).await?;
        }
        let guard = it.locks.attach(&detached).await?;
        guard.scope(write(key, asked, time)).await?;
        guard.release().await
    };
    answer("served", patience, call).await;
}
