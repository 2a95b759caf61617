//! Warnings about code that compiles, but is probably wrong.
//!
//! On stable Rust, a macro can warn only by using a deprecated item. So each warning is a call of an
//! empty function in `distlock::__private`, whose deprecation note is the message. A macro cannot
//! resolve types, so the checks guess from their names.

use distlock_template::Template;
use proc_macro2::{Ident, Span, TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::{
    Attribute, Expr, FnArg, GenericArgument, Lit, LitStr, Pat, PathArguments, PathSegment, Type,
};

use crate::args::{Args, literal};
use crate::function::Function;
use crate::placeholder::generated_at;
use crate::settings::Settings;
use crate::spans::located;

/// The warnings about a locked function's keys and parameters, as statements.
pub(crate) fn of_function(
    function: &Function,
    args: &Args,
    settings: &Settings,
    private: &TokenStream,
) -> TokenStream {
    let of_keys = templates(args).filter_map(|it| of_template(it, &function.attrs, private));
    let of_params = function.sig.inputs.iter().filter_map(|input| {
        let FnArg::Typed(param) = input else { return None };
        if allows_warning(&function.attrs) || allows_warning(&param.attrs) {
            return None;
        }
        let name = match named_type(&param.ty, Passed::Owned)? {
            // A semaphore limits load, and does not promise that a holder sees the last one's writes.
            (ty, Passed::Shared | Passed::Mutable)
                if is_transaction(&param.pat, ty) && !settings.is_semaphore() =>
            {
                "borrowed_transaction"
            }
            (ty, Passed::Owned | Passed::Mutable)
                if ty.ident == "Multipart" && !args.mentions("max_hold") =>
            {
                "upload_under_lock"
            }
            _ => return None,
        };
        let conditions = param.attrs.iter().filter(|attr| attr.path().is_ident("cfg"));
        // At the colon, because an editor's hover on the name or the type would show our function too.
        let warning = warning(name, param.colon_token.spans[0], private);
        Some(quote!(#(#conditions)* #warning))
    });
    of_keys.chain(of_params).collect()
}

/// The warning about a template, as a statement. `attrs` are those of the item that has the template.
pub(crate) fn of_template(
    template: &LitStr,
    attrs: &[Attribute],
    private: &TokenStream,
) -> Option<TokenStream> {
    let is_suspect = Template::parse(&template.value()).ok()?.has_braces_for_placeholder();
    (is_suspect && !allows_warning(attrs))
        .then(|| warning("braces_in_key", template.span(), private))
}

/// How a function receives a parameter.
#[derive(Clone, Copy)]
enum Passed {
    Owned,
    Shared,
    Mutable,
}

/// Calls the deprecated function `name`. The statement sets its own lint level, so that a program that
/// denies warnings keeps compiling.
fn warning(name: &str, at: Span, private: &TokenStream) -> TokenStream {
    let (private, name) = (located(private, at), Ident::new(name, generated_at(at)));
    quote_spanned!(generated_at(at)=> #[warn(warnings, deprecated)] #private::#name();)
}

/// Whether `attrs` have `#[allow(deprecated)]`. The compiler would ignore that attribute, since the
/// level of a [`warning`] overrides all levels around it.
fn allows_warning(attrs: &[Attribute]) -> bool {
    let lists = attrs.iter().filter_map(|attr| attr.meta.require_list().ok());
    let mut lints = lists.filter(|it| it.path.is_ident("allow")).flat_map(|it| it.tokens.clone());
    lints.any(|lint| matches!(lint, TokenTree::Ident(name) if name == "deprecated"))
}

/// The templates that are written in `key` or `keys`.
fn templates(args: &Args) -> impl Iterator<Item = &LitStr> {
    let keys: Vec<_> = match args.get("key").or_else(|| args.get("keys")).map(|arg| &arg.value) {
        Some(Expr::Array(list)) => list.elems.iter().collect(),
        key => key.into_iter().collect(),
    };
    keys.into_iter().filter_map(|key| match literal(key)? {
        Lit::Str(template) => Some(template),
        _ => None,
    })
}

/// The last segment of the type's path, inside any references, `Option` and `Result`.
fn named_type(ty: &Type, passed: Passed) -> Option<(&PathSegment, Passed)> {
    match ty {
        Type::Group(group) => named_type(&group.elem, passed),
        Type::Reference(to) if to.mutability.is_some() => named_type(&to.elem, Passed::Mutable),
        Type::Reference(to) => named_type(&to.elem, Passed::Shared),
        Type::Path(path) => {
            let last = path.path.segments.last()?;
            let is_wrapper = last.ident == "Option" || last.ident == "Result";
            match first_argument(last) {
                Some(GenericArgument::Type(inner)) if is_wrapper => named_type(inner, passed),
                _ => Some((last, passed)),
            }
        }
        _ => None,
    }
}

fn is_transaction(pattern: &Pat, ty: &PathSegment) -> bool {
    match ty.ident.to_string().as_str() {
        // SeaORM's.
        "DatabaseTransaction" => true,
        // Without a lifetime, it is often a payment.
        name if name.ends_with("Transaction") => {
            matches!(first_argument(ty), Some(GenericArgument::Lifetime(_)))
        }
        // A transaction of sqlx dereferences to a connection, so only the parameter's name shows it.
        name if name.ends_with("Connection") => {
            matches!(pattern, Pat::Ident(it) if it.ident == "tx" || it.ident == "txn")
        }
        _ => false,
    }
}

fn first_argument(ty: &PathSegment) -> Option<&GenericArgument> {
    let PathArguments::AngleBracketed(arguments) = &ty.arguments else { return None };
    arguments.args.first()
}
