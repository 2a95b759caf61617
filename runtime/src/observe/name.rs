//! The name of a lock in metrics and statistics. Keys cannot serve as names: there may be millions.

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use crate::key::LockKey;

/// The name of a lock. Its clones share the text.
#[derive(Clone, Debug)]
pub(crate) enum Name {
    Static(&'static str),
    Shared(Arc<str>),
}

impl Name {
    /// The name of all locks without a name or template. Their keys are built at run time and may
    /// all differ.
    pub(crate) const UNNAMED: Self = Self::Static("unnamed");

    /// The template of `key`.
    pub(crate) fn of(key: &LockKey) -> Self {
        match key.declared_template() {
            Some(Cow::Borrowed(template)) => Self::Static(template),
            Some(Cow::Owned(template)) => Self::Shared(template.as_str().into()),
            None => Self::UNNAMED,
        }
    }
}

impl From<Cow<'static, str>> for Name {
    fn from(name: Cow<'static, str>) -> Self {
        match name {
            Cow::Borrowed(name) => Self::Static(name),
            Cow::Owned(name) => Self::Shared(name.into()),
        }
    }
}

impl Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Static(name) => name,
            Self::Shared(name) => name,
        }
    }
}

// Names are equal by their text alone.
impl PartialEq for Name {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Name {}

impl Hash for Name {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (**self).hash(hasher);
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}
