//! Checks the template of a route's key, and fills it in for each request.

use std::borrow::Cow;
use std::sync::Once;

use distlock_template::{
    RoutePart, RouteSource, Segment, Template, TemplateError, ValueType, split_type,
};

use super::head::{RequestHead, mistyped};
use super::route::unknown_parameter;
use super::source::Source;
use super::value::Value;
use crate::error::LockError;
use crate::key::{self, KeyBuilder, LockKey};
use crate::observe::telemetry;
use crate::options::LockOptions;

/// The template argument of [`LockLayer::new`](crate::layer::LockLayer::new): a string, or a lock
/// declared by [`lock_template!`](crate::lock_template).
///
/// Only distlock implements this trait. For a template that you build at run time, pass a `String`. To
/// compute each key yourself, use [`LockLayer::with_key`](crate::layer::LockLayer::with_key).
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a lock key template",
    note = "write the template as a string (`\"stock:lock:<sku_id>\"`), name a lock \
            declared by `lock_template!`, or give a function to `LockLayer::with_key`"
)]
pub trait RouteTemplate {
    /// The text of the template, and a function that evaluates the options declared with it.
    #[doc(hidden)]
    fn into_parts(self) -> (Cow<'static, str>, fn() -> LockOptions);

    /// Whether a macro has checked the template's braces, which the user may have allowed there.
    #[doc(hidden)]
    fn is_declared(&self) -> bool {
        false
    }
}

impl RouteTemplate for &'static str {
    fn into_parts(self) -> (Cow<'static, str>, fn() -> LockOptions) {
        (Cow::Borrowed(self), LockOptions::new)
    }
}

impl RouteTemplate for String {
    fn into_parts(self) -> (Cow<'static, str>, fn() -> LockOptions) {
        (Cow::Owned(self), LockOptions::new)
    }
}

impl<T: key::Template> RouteTemplate for T {
    fn into_parts(self) -> (Cow<'static, str>, fn() -> LockOptions) {
        (Cow::Borrowed(T::TEMPLATE), T::options)
    }

    fn is_declared(&self) -> bool {
        true
    }
}

/// The keys that a request locks.
pub(crate) struct Keys {
    /// As the request spells it.
    pub(crate) own: LockKey,
    /// The one of the `others` that has the usual spelling of each value in `own`.
    pub(crate) usual: Option<LockKey>,
    /// What else the request may mean to a handler.
    pub(crate) others: Vec<LockKey>,
}

/// A parsed and checked template.
#[derive(Debug)]
pub(crate) struct RouteKey {
    pub(super) template: Cow<'static, str>,
    /// Called for each request, as by the template's `key`, since an option may read a live setting.
    pub(super) options: fn() -> LockOptions,
    pieces: Vec<Piece>,
    /// Words in the literal text that may be miswritten placeholders, as in `{sku_id}`. The
    /// template is checked again if the route has a parameter with such a name.
    suspects: Vec<String>,
}

#[derive(Debug)]
enum Piece {
    Literal(String),
    Value {
        placeholder: Cow<'static, str>,
        source: Source,
        value_type: ValueType,
        is_typed: bool,
        warning: Once,
    },
}

/// Whether keys can be made of parameters of the path.
#[derive(Clone, Copy)]
enum PathParameters {
    Known,
    Unknown,
}

impl RouteKey {
    pub(crate) fn new(template: impl RouteTemplate) -> Result<Self, LockError> {
        let is_declared = template.is_declared();
        let (template, options) = template.into_parts();
        let pieces =
            pieces(&template, PATH_PARAMETERS).map_err(|error| LockError::of_template(&error))?;
        if !is_declared {
            check_braces(&template).map_err(|error| LockError::of_template(&error))?;
        }
        let suspects = suspects(&pieces);
        Ok(Self { template, options, pieces, suspects })
    }

    /// Checks the template against a route's path.
    pub(crate) fn check_path(&self, path: &str) -> Result<(), LockError> {
        let known = parameters_of(path);
        self.check_literals(&known)?;
        self.warn_if_ambiguous(|name| known.iter().filter(|known| **known == name).count());
        for piece in &self.pieces {
            if let Piece::Value { source: Source::Parameter(name), .. } = piece
                && !known.contains(&name.as_str())
            {
                let reason = format!("the path `{path}` has no `{{{name}}}` (axum 0.8 syntax)");
                return Err(unknown_parameter(name, &reason, &known));
            }
        }
        Ok(())
    }

    pub(super) fn keys(&self, request: &RequestHead<'_>) -> Result<Keys, LockError> {
        // The names of the route's parameters are known only once there is a request.
        if self.suspects.iter().any(|word| request.route().count_parameters(word) > 0) {
            self.check_literals(&request.route().parameter_names())?;
        }
        self.warn_if_ambiguous(|name| request.route().count_parameters(name));
        let mut key = KeyBuilder::new(self.template.clone()).options((self.options)());
        let (mut usual, mut others) = (None::<KeyBuilder>, Vec::<KeyBuilder>::new());
        for piece in &self.pieces {
            match piece {
                Piece::Literal(text) => {
                    key = key.literal(text);
                    usual = usual.map(|usual| usual.literal(text));
                    others = others.into_iter().map(|other| other.literal(text)).collect();
                }
                Piece::Value { placeholder, source, value_type, is_typed, .. } => {
                    let fill =
                        |key: KeyBuilder, value: &Value<'_>| key.value(placeholder.clone(), value);
                    let text = source.read(request)?;
                    let mut readings = source.other_meanings(request, &text);
                    let mut respelled = None;
                    if !is_typed {
                        let of_others =
                            Vec::from_iter(readings.iter().flat_map(|it| source.respell(it)));
                        let of_text = source.respell(&text);
                        respelled = of_text
                            .last()
                            .and_then(|it| Value::read(it.clone().into(), *value_type));
                        readings.extend(of_others.into_iter().chain(of_text));
                    }
                    let value = Value::read(text, *value_type)
                        .ok_or_else(|| mistyped(placeholder, *value_type))?;
                    // Every combination, since a handler may parse only some of the values.
                    let mut more = Vec::new();
                    for other in readings {
                        let Some(other) = Value::read(other.into(), *value_type) else { continue };
                        more.extend(others.iter().chain([&key]).map(|it| fill(it.clone(), &other)));
                    }
                    others = others.into_iter().map(|it| fill(it, &value)).chain(more).collect();
                    usual = match &respelled {
                        Some(respelled) => {
                            Some(fill(usual.unwrap_or_else(|| key.clone()), respelled))
                        }
                        None => usual.map(|usual| fill(usual, &value)),
                    };
                    key = fill(key, &value);
                }
            }
        }
        let others = others.into_iter().map(KeyBuilder::finish).collect();
        Ok(Keys { own: key.finish(), usual: usual.map(KeyBuilder::finish), others })
    }

    /// Warns once for each placeholder that could mean two values, given the `count` of the route's
    /// parameters with a name. Both are locked, so unrelated requests may wait for each other.
    fn warn_if_ambiguous(&self, count: impl Fn(&str) -> usize) {
        for piece in &self.pieces {
            let Piece::Value { source, warning, .. } = piece else { continue };
            let (name, value) = match source {
                Source::Method if count("method") > 0 => ("method", "the HTTP method, and the"),
                Source::Parameter(name) if count(name) > 1 => (name.as_str(), "every"),
                Source::Path if count("path") > 0 => ("path", "the whole path, and the"),
                _ => continue,
            };
            warning.call_once(|| {
                let reason = format!("`<{name}>` locks {value} path parameter of that name");
                telemetry::ambiguous_placeholder(&self.template, &reason);
            });
        }
    }

    /// Refuses text such as `{sku_id}` or `$sku_id` where `sku_id` is a parameter: all requests would share
    /// one lock.
    fn check_literals(&self, parameters: &[&str]) -> Result<(), LockError> {
        parse(&self.template, parameters).map_err(|error| LockError::of_template(&error))?;
        Ok(())
    }
}

impl Piece {
    fn read(
        template: &str,
        segment: &Segment<'_>,
        parameters: PathParameters,
    ) -> Result<Self, TemplateError> {
        let placeholder = match segment {
            Segment::Literal(text) => return Ok(Self::Literal(text.clone().into_owned())),
            Segment::Placeholder(placeholder) => placeholder,
        };
        let RoutePart { source, value_type } = RoutePart::parse(template, placeholder)?;
        if let (RouteSource::Parameter(name), PathParameters::Unknown) = (source, parameters) {
            return Err(TemplateError::new(
                template,
                placeholder.span(),
                format!("`<{name}>` is a path parameter, which only a router knows"),
                "enable the feature \"axum\" of distlock, or use `LockLayer::with_key`",
            ));
        }
        let source = match source {
            RouteSource::Header(name) => Source::Header(name.to_owned()),
            RouteSource::Method => Source::Method,
            RouteSource::Parameter(name) => Source::Parameter(name.to_owned()),
            RouteSource::Path => Source::Path,
            RouteSource::Query(name) => Source::Query(name.to_owned()),
        };
        let is_typed = split_type(placeholder.text()).1.is_some();
        let placeholder = Cow::Owned(placeholder.text().to_owned());
        Ok(Self::Value { placeholder, source, value_type, is_typed, warning: Once::new() })
    }
}

fn suspects(pieces: &[Piece]) -> Vec<String> {
    let literals = pieces.iter().filter_map(|piece| match piece {
        Piece::Literal(text) => Some(text),
        Piece::Value { .. } => None,
    });
    literals
        .filter(|text| text.contains(['{', '$', '#']) || text.contains("/:"))
        .flat_map(|text| text.split(|c: char| !(c.is_alphanumeric() || c == '_')))
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

/// The names of the parameters in a route's path: `shop` and `file` in `/{shop}/files/{*file}`.
fn parameters_of(path: &str) -> Vec<&str> {
    // A parameter ends its segment, and may follow text, in which `{{` is a literal brace.
    path.split('/')
        .filter_map(|segment| segment.split("{{").find_map(|text| text.split_once('{')))
        .filter_map(|(_, rest)| rest.strip_suffix('}'))
        .map(|name| name.strip_prefix('*').unwrap_or(name))
        .collect()
}

/// Parses `text`, and rejects literal text that looks like a placeholder for one of `parameters`.
fn parse<'a>(text: &'a str, parameters: &[&str]) -> Result<Template<'a>, TemplateError> {
    let template = Template::parse(text)?;
    template.check_literals(parameters.iter().copied())?;
    Ok(template)
}

/// Refuses a template such as `stock:{sku_id}`, before any route's parameters are known.
fn check_braces(template: &str) -> Result<(), TemplateError> {
    if !Template::parse(template)?.has_braces_for_placeholder() {
        return Ok(());
    }
    Err(TemplateError::new(
        template,
        0..template.len(),
        "braces in a key are literal text, so all requests would share one lock",
        "write a placeholder in angle brackets, as in `<sku_id>`, or `<name>` for `{*name}`. To keep \
         the text, pass `LockLayer::with_key` a function that returns `LockKey::literal(..)`. If this \
         key is deployed, correcting it gives the lock two holders during the deploy: follow the two \
         steps of \"Moving to another store\" in `distlock::guide::migrating`",
    ))
}

fn pieces(template: &str, parameters: PathParameters) -> Result<Vec<Piece>, TemplateError> {
    let parsed = parse(template, &[])?;
    parsed.segments().iter().map(|segment| Piece::read(template, segment, parameters)).collect()
}

const PATH_PARAMETERS: PathParameters =
    if cfg!(feature = "axum") { PathParameters::Known } else { PathParameters::Unknown };

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_router_a_parameter_of_the_path_names_the_feature() {
        let error = pieces("stock:<sku_id as u64>", PathParameters::Unknown).unwrap_err();

        assert!(error.to_string().contains("feature \"axum\""), "{error}");
        assert!(error.to_string().contains("`<sku_id>`"), "{error}");
        assert!(pieces("stock:<header:x-tenant>", PathParameters::Unknown).is_ok());
    }
}
