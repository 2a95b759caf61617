//! Which requests are locked, and by which key.

mod fallbacks;
mod key_template;
mod live_options;
mod no_matched_path;
mod padded_ids;
mod wrong_key_or_no_lock;
