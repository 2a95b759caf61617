//! The page for operators, mounted as applications do: asked by HTTP, and opened in a browser.

use std::time::Duration;

use axum::Router;
use distlock::LockClient;
use distlock::page::LocksPage;
use distlock::settings::LockClientBuilder;

mod browser;
mod diagnosis;
mod figures;
mod in_browser;
mod job_runs;
mod jobs;
mod operating;
mod requests;
mod returning;
mod sample;
mod search;
mod truth;
mod usable;

/// An application with the page.
fn app(page: LocksPage) -> Router {
    Router::new().nest_service("/admin/locks", page)
}

/// A client whose lease and wait outlast any stall of a busy machine.
fn patient(builder: LockClientBuilder) -> LockClient {
    builder.wait(PATIENCE).lease(PATIENCE).build().unwrap()
}

/// Longer than anything takes on a busy machine.
const PATIENCE: Duration = Duration::from_mins(10);

fn page_of(locks: &LockClient) -> LocksPage {
    LocksPage::behind_authorisation(locks)
}
