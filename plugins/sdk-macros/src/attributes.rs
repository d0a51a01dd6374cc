//! `#[input(...)]`, and doc comments.

use runbook_manifest::description::{IMAGE, IMAGE_UNLESS, ImageSource, PIPEFAIL, UNDO};
use serde_json::{Map, Value};
use syn::meta::ParseNestedMeta;
use syn::parse::{Parse, ParseStream};
use syn::{Attribute, Expr, ExprLit, Lit, LitStr, Meta, Token, UnOp, punctuated::Punctuated, token::Paren};

use crate::derive::Side;

/// What `#[input(...)]` says.
#[derive(Default)]
pub(crate) struct Attributes {
    /// The key or the word, where it is not the name.
    pub(crate) name: Option<String>,
    /// What it is when it is left out.
    pub(crate) default: Option<WhenLeftOut>,
    /// Whether the keys of its struct stand among those around it.
    pub(crate) flatten: bool,
    /// Keywords of JSON Schema with their values as JSON.
    pub(crate) keywords: Vec<(&'static str, Value)>,
    /// For each `one_of`: alternatives of which exactly one is given.
    pub(crate) one_of: Vec<Vec<Alternative>>,
    /// Keys of which one at least is given.
    pub(crate) any_of: Vec<LitStr>,
    /// What else a struct's schema says, beside its fields: as `schema`.
    pub(crate) rules: Option<String>,
    /// A type's own schema: the members of a JSON object, without the braces around them.
    pub(crate) schema: Option<String>,
}

/// A key, or several that are given together.
pub(crate) struct Alternative(pub(crate) Vec<LitStr>);

impl Parse for Alternative {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        if !input.peek(Paren) {
            return Ok(Self(vec![input.parse()?]));
        }
        let content;
        syn::parenthesized!(content in input);
        Ok(Self(Punctuated::<LitStr, Token![,]>::parse_terminated(&content)?.into_iter().collect()))
    }
}

/// What a field is when it is left out.
pub(crate) enum WhenLeftOut {
    /// What the trait `Default` gives.
    OfType,
    /// This.
    Json(Value),
}

/// Keywords of JSON Schema, as attribute and as keyword.
const KEYWORDS: [(&str, &str); 16] = [
    ("pattern", "pattern"),
    ("format", "format"),
    ("min_length", "minLength"),
    ("max_length", "maxLength"),
    ("min_items", "minItems"),
    ("max_items", "maxItems"),
    ("item_pattern", "allOf"),
    ("minimum", "minimum"),
    ("maximum", "maximum"),
    ("secret", "x-secret"),
    ("template", "x-template"),
    ("removed", "x-removed"),
    ("image", IMAGE),
    ("image_unless", IMAGE_UNLESS),
    ("pipefail", PIPEFAIL),
    ("undo", UNDO),
];

/// The attributes that have no value.
const FLAGS: [&str; 4] = ["secret", "removed", "pipefail", "undo"];

impl Attributes {
    /// Those of a type.
    pub(crate) fn of_type(attributes: &[Attribute]) -> syn::Result<Self> {
        Self::read(attributes, |this, meta| {
            for (name, place) in [("schema", &mut this.schema), ("rules", &mut this.rules)] {
                if meta.path.is_ident(name) {
                    *place = Some(members(&meta.value()?.parse()?)?);
                    return Ok(());
                }
            }
            let is_one_of = meta.path.is_ident("one_of");
            if !is_one_of && !meta.path.is_ident("any_of") {
                return Err(meta
                    .error("a type knows `one_of(...)`, `any_of(...)`, `rules = \"{...}\"` and `schema = \"{...}\"`"));
            }
            let content;
            syn::parenthesized!(content in meta.input);
            if is_one_of {
                let alternatives = Punctuated::<Alternative, Token![,]>::parse_terminated(&content)?;
                this.one_of.push(alternatives.into_iter().collect());
            } else {
                this.any_of.extend(Punctuated::<LitStr, Token![,]>::parse_terminated(&content)?);
            }
            Ok(())
        })
    }

    /// Those of an enum's variant.
    pub(crate) fn of_variant(attributes: &[Attribute]) -> syn::Result<Self> {
        Self::read(attributes, |this, meta| {
            if !meta.path.is_ident("name") {
                return Err(meta.error("a variant knows `name = \"...\"`"));
            }
            this.name = Some(meta.value()?.parse::<LitStr>()?.value());
            Ok(())
        })
    }

    /// Those of a field.
    pub(crate) fn of_field(side: Side, attributes: &[Attribute]) -> syn::Result<Self> {
        Self::read(attributes, |this, meta| {
            if meta.path.is_ident("name") {
                this.name = Some(meta.value()?.parse::<LitStr>()?.value());
            } else if side == Side::Output {
                return Err(meta.error("a field of an output knows `name = \"...\"`"));
            } else if meta.path.is_ident("flatten") {
                this.flatten = true;
            } else if meta.path.is_ident("default") {
                let value = meta.input.peek(Token![=]).then(|| json(&meta.value()?.parse()?)).transpose()?;
                this.default = Some(value.map_or(WhenLeftOut::OfType, WhenLeftOut::Json));
            } else {
                let known = KEYWORDS.iter().find(|(name, _)| meta.path.is_ident(name));
                let Some((name, keyword)) = known else {
                    let names = KEYWORDS.map(|(name, _)| format!("`{name}`")).join(", ");
                    return Err(meta.error(format!("a field knows `name`, `default`, `flatten`, {names}")));
                };
                let value = if FLAGS.contains(name) { Value::Bool(true) } else { json(&meta.value()?.parse()?)? };
                if *keyword == IMAGE && ImageSource::parse(&value).is_none() {
                    return Err(meta.error(format!("`image` must be one of {}", ImageSource::choices())));
                }
                if *keyword == IMAGE_UNLESS && !value.as_array().is_some_and(|all| all.iter().all(Value::is_string)) {
                    return Err(meta.error("`image_unless` must be a list such as [\"state=absent\"]"));
                }
                // What else holds for the items, their type says.
                let value = match *name {
                    "item_pattern" => serde_json::json!([{ "items": { "pattern": value } }]),
                    _ => value,
                };
                this.keywords.push((keyword, value));
            }
            Ok(())
        })
    }

    fn read(
        attributes: &[Attribute],
        mut read: impl FnMut(&mut Self, &ParseNestedMeta<'_>) -> syn::Result<()>,
    ) -> syn::Result<Self> {
        let mut this = Self::default();
        for attribute in attributes.iter().filter(|a| a.path().is_ident("input") || a.path().is_ident("output")) {
            attribute.parse_nested_meta(|meta| read(&mut this, &meta))?;
        }
        Ok(this)
    }

    /// The default that stands in the schema.
    pub(crate) fn json_default(&self) -> Option<String> {
        match &self.default {
            Some(WhenLeftOut::Json(value)) => Some(value.to_string()),
            Some(WhenLeftOut::OfType) | None => None,
        }
    }

    /// Whether a struct's schema says more than what its fields are.
    pub(crate) fn has_rules(&self) -> bool {
        !self.one_of.is_empty() || !self.any_of.is_empty() || self.rules.is_some()
    }

    /// Whether the default is what its type gives.
    pub(crate) fn takes_default(&self) -> bool {
        matches!(self.default, Some(WhenLeftOut::OfType))
    }
}

/// The members of a JSON object, without the braces around them.
fn members(literal: &LitStr) -> syn::Result<String> {
    match serde_json::from_str::<Map<String, Value>>(&literal.value()) {
        Ok(schema) if !schema.is_empty() => {
            let json = Value::Object(schema).to_string();
            Ok(json[1..json.len() - 1].to_owned())
        }
        Ok(_) => Err(syn::Error::new(literal.span(), "the schema says nothing")),
        Err(error) => Err(syn::Error::new(literal.span(), format!("the schema is no JSON object: {error}"))),
    }
}

/// A literal as JSON.
fn json(expr: &Expr) -> syn::Result<Value> {
    let wrong = || syn::Error::new_spanned(expr, "a text, a number, a boolean, or a list of them");
    match expr {
        Expr::Lit(ExprLit { lit, .. }) => match lit {
            Lit::Str(text) => Ok(text.value().into()),
            Lit::Bool(yes) => Ok(yes.value.into()),
            Lit::Int(number) => Ok(number.base10_parse::<i64>()?.into()),
            Lit::Float(number) => Ok(number.base10_parse::<f64>()?.into()),
            _ => Err(wrong()),
        },
        Expr::Unary(unary) if matches!(unary.op, UnOp::Neg(_)) => match json(&unary.expr)? {
            Value::Number(number) if number.is_i64() => Ok(number.as_i64().map(|n| -n).into()),
            Value::Number(number) => Ok(number.as_f64().map(|n| -n).into()),
            _ => Err(wrong()),
        },
        Expr::Array(array) => array.elems.iter().map(json).collect(),
        Expr::Group(group) => json(&group.expr),
        _ => Err(wrong()),
    }
}

/// A doc comment as one line. A blank line in it ends what people read of it: the rest is for the author.
pub(crate) fn doc(attributes: &[Attribute]) -> String {
    let mut lines = Vec::new();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("doc")) {
        let Meta::NameValue(pair) = &attribute.meta else { continue };
        let Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) = &pair.value else { continue };
        let text = text.value();
        let line = text.trim();
        if line.is_empty() && !lines.is_empty() {
            break;
        }
        lines.extend((!line.is_empty()).then(|| line.to_owned()));
    }
    lines.join(" ")
}
