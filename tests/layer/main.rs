//! The tower layer, through its public API: in services, in axum, in tonic, over real sockets.

// Both examples include `service/stop.rs`.
#![allow(clippy::duplicate_mod)]

#[path = "../support/mod.rs"]
mod support;

// The examples are served here, too, each in a process of its own.
#[allow(dead_code)]
#[path = "../../examples/axum_stock.rs"]
mod axum_stock;
#[allow(dead_code)]
#[path = "../../examples/grpc_stock.rs"]
mod grpc_stock;

// Helpers.
mod http_client;
mod kit;

// Tests, grouped by what can break.
mod client_leaves;
mod events;
mod fits_into_services;
mod grpc;
mod handler_outlives_client;
mod instance_killed;
mod key_template;
mod lock_in_handler;
mod no_matched_path;
mod order_of_layers;
mod rejected_requests;
mod released_too_early_or_late;
mod request_deadline;
mod service_not_ready;
mod services_without_http;
mod wrong_key_or_no_lock;
