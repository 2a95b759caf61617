//! The tower layer, through its public API: in services, in axum, in tonic, over real sockets.

// The generated code of the gRPC example.
#[allow(dead_code, unreachable_pub, unused_qualifications, clippy::all)]
#[path = "../../examples/grpc_stock/stock.rs"]
mod stock;

mod kit;
mod shop;

// Tests, grouped by what can break.
mod after_work;
mod checked_against_the_store;
mod client_leaves;
mod common_stacks;
mod duplicates;
mod events;
mod fallbacks;
mod fits_into_services;
mod grpc;
mod grpc_abandoned;
mod grpc_page;
mod grpc_streams;
mod grpc_uploads;
mod handler_outlives_client;
mod if_busy;
mod key_template;
mod live_options;
mod lock_in_handler;
mod locks_beneath_finish;
mod nested_calls;
mod no_matched_path;
mod order_of_layers;
mod overload;
mod own_answers;
mod padded_ids;
mod refused_uploads;
mod rejected_requests;
mod released_too_early_or_late;
mod request_bodies;
mod request_deadline;
mod retries;
mod routes_page;
mod runs_on;
mod service_not_ready;
mod services_without_http;
mod slow_downloads;
mod slow_release;
mod stalled_uploads;
mod wrong_key_or_no_lock;
