//! Fencing tokens.

mod fencing;
mod fencing_several;
mod routes;
mod token_scale;
