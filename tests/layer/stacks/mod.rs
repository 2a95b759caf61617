//! The layers among other layers and services.

mod checked_against_the_store;
mod common_stacks;
mod fits_into_services;
mod order_of_layers;
mod plain_hyper;
mod routes_page;
mod service_not_ready;
mod services_without_http;
