//! Maps whose keys are numbers that this library counts up itself.

use std::collections::HashMap;
use std::sync::Arc;

/// A map from keys, owners or names to numbers. One type serves them all, because each map type
/// adds compile time.
pub(crate) type NumbersByText = HashMap<Arc<str>, u64, foldhash::fast::RandomState>;
