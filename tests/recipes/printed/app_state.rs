use std::path::PathBuf;

use axum::extract::{Path, State};
use axum::{Router, routing::delete};
use distlock::{LockClient, distributed_lock, layer::FinishLayer};

#[derive(Clone)]
struct AppState {
    locks: LockClient,
    folder: PathBuf,
}

#[distributed_lock(key = "report:<id>", client = state.locks)]
async fn remove(State(state): State<AppState>, Path(id): Path<u64>) -> Result<(), AppError> {
    let file = state.folder.join(format!("{id}.pdf"));
    if !tokio::fs::try_exists(&file).await? {
        return Err(AppError::NotFound(id));
    }
    Ok(tokio::fs::remove_file(file).await?)
}

fn app(state: AppState) -> Router {
    Router::new().route("/reports/{id}", delete(remove)).layer(FinishLayer::new()).with_state(state)
}
