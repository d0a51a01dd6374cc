//! `#[derive(Input)]` and `#[derive(Output)]`: the JSON Schema of a type, and serde's traits.
//!
//! serde's code is made by serde's own derive, for a copy of the type (`remote`): so there is one set of attributes, `#[input]`,
//! and what the schema says of a field is what is read.

use proc_macro2::TokenStream;
use quote::quote;
use runbook_manifest::condition::Condition;
use runbook_manifest::description::{IMAGE, IMAGE_UNLESS};
use serde_json::Value;
use syn::spanned::Spanned as _;
use syn::{Data, DataEnum, DataStruct, DeriveInput, Fields, Ident, LitStr, Type};

use crate::attributes::{Attributes, doc};

/// Which of the two it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Input,
    Output,
}

impl Side {
    fn path(self) -> TokenStream {
        match self {
            Self::Input => quote! { ::runbook_sdk::InputType },
            Self::Output => quote! { ::runbook_sdk::OutputType },
        }
    }
}

/// JSON text: pieces that are known here, and those of other types.
#[derive(Default)]
struct Pieces {
    done: Vec<TokenStream>,
    text: String,
}

impl Pieces {
    fn text(&mut self, text: &str) {
        self.text.push_str(text);
    }

    /// Text within a JSON string.
    fn within_string(&mut self, text: &str) {
        let quoted = Value::from(text).to_string();
        self.text(&quoted[1..quoted.len() - 1]);
    }

    fn of(&mut self, pieces: &TokenStream) {
        self.flush();
        self.done.push(quote! { ::runbook_sdk::__private::Piece::Of(#pieces) });
    }

    fn flush(&mut self) {
        let text = std::mem::take(&mut self.text);
        if !text.is_empty() {
            self.done.push(quote! { ::runbook_sdk::__private::Piece::Text(#text) });
        }
    }

    fn end(mut self) -> TokenStream {
        self.flush();
        let done = self.done;
        quote! { &[#(#done),*] }
    }
}

/// The code of the derive, or what is wrong with the type.
pub(crate) fn derive(side: Side, input: &DeriveInput) -> syn::Result<TokenStream> {
    if !input.generics.params.is_empty() {
        return Err(syn::Error::new(input.generics.span(), "it must not be generic: the schema is that of one type"));
    }
    let whole = Attributes::of_type(&input.attrs)?;
    if let Some(schema) = &whole.schema {
        // Its author has derived serde's trait.
        let (name, path) = (&input.ident, side.path());
        return Ok(quote! {
            impl #path for #name {
                const SCHEMA: ::runbook_sdk::__private::Pieces = &[::runbook_sdk::__private::Piece::Text(#schema)];
            }
        });
    }
    match &input.data {
        Data::Struct(data) => of_struct(side, input, data, &whole),
        Data::Enum(data) => of_enum(side, input, data),
        Data::Union(_) => Err(syn::Error::new(input.ident.span(), "a union has no JSON Schema")),
    }
}

/// A field, as far as both halves of the code need it.
struct Field<'a> {
    ident: &'a Ident,
    ty: &'a Type,
    key: String,
    doc: String,
    attributes: Attributes,
}

impl Field<'_> {
    fn may_be_left_out(&self) -> bool {
        self.attributes.default.is_some() || self.attributes.flatten || is_option(self.ty)
    }
}

fn of_struct(side: Side, input: &DeriveInput, data: &DataStruct, whole: &Attributes) -> syn::Result<TokenStream> {
    let named = match &data.fields {
        Fields::Named(fields) => fields.named.iter().collect(),
        Fields::Unit => Vec::new(),
        Fields::Unnamed(fields) => {
            return Err(syn::Error::new(fields.span(), "its fields need names: they are the keys"));
        }
    };
    let mut fields = Vec::new();
    for field in named {
        let Some(ident) = &field.ident else { continue };
        let attributes = Attributes::of_field(side, &field.attrs)?;
        let doc = doc(&field.attrs);
        if doc.is_empty() && !attributes.flatten {
            return Err(syn::Error::new(field.span(), "it needs a doc comment: that is what people read of it"));
        }
        let key = attributes.name.clone().unwrap_or_else(|| ident.to_string().trim_start_matches("r#").to_owned());
        // Where `nested` puts the keys of its struct. No input has this name.
        let key = if attributes.flatten { format!("..{key}") } else { key };
        fields.push(Field { ident, ty: &field.ty, key, doc, attributes });
    }
    for key in whole.one_of.iter().flatten().flat_map(|alternative| &alternative.0).chain(&whole.any_of) {
        if !fields.iter().any(|field| field.key == key.value() && field.may_be_left_out()) {
            return Err(syn::Error::new(key.span(), "there is no field of this name that may be left out"));
        }
    }
    fields.iter().try_for_each(|field| check_image_unless(field, &fields))?;

    let path = side.path();
    let schema = struct_schema(&path, &fields, whole);
    let name = &input.ident;
    let known = (side == Side::Input).then(|| {
        let is_plain = !whole.has_rules() && fields.iter().all(|f| f.may_be_left_out() && !f.attributes.flatten);
        let properties = is_plain.then(|| {
            let mut pieces = Pieces::default();
            properties(&mut pieces, &path, &fields);
            let pieces = pieces.end();
            quote! { const PROPERTIES: ::runbook_sdk::__private::Pieces = #pieces; }
        });
        let fields = fields.iter().map(|Field { key, ty, attributes, .. }| {
            let within = match attributes.flatten {
                true => quote! { <#ty as ::runbook_sdk::InputType>::FIELDS },
                false => quote! { &[] },
            };
            let spread = quote! { <#ty as ::runbook_sdk::InputType>::SPREAD };
            quote! { ::runbook_sdk::__private::Field { name: #key, spread: #spread, within: #within } }
        });
        quote! {
            const FIELDS: &'static [::runbook_sdk::__private::Field] = &[#(#fields),*];
            #properties
        }
    });
    let shadow = fields.iter().map(|Field { ident, ty, key, attributes, .. }| {
        let serde = match side {
            Side::Input if attributes.takes_default() => quote! { #[serde(rename = #key, default)] },
            Side::Output if is_option(ty) => {
                quote! { #[serde(rename = #key, skip_serializing_if = "Option::is_none")] }
            }
            Side::Input | Side::Output => quote! { #[serde(rename = #key)] },
        };
        quote! { #serde #ident: #ty }
    });
    let shadow = quote! { struct Shadow { #(#shadow),* } };
    let defaults = fields.iter().filter_map(|field| Some((&field.key, field.attributes.json_default()?)));
    let defaults = defaults.map(|(key, json)| quote! { (#key, #json) });
    let mut read = quote! { ::runbook_sdk::__private::with_defaults(deserializer, &[#(#defaults),*])? };
    let flattened = fields.iter().filter(|field| field.attributes.flatten);
    let flattened = flattened.map(|Field { key, ty, .. }| quote! { (#key, <#ty as ::runbook_sdk::InputType>::FIELDS) });
    let flattened: Vec<TokenStream> = flattened.collect();
    if !flattened.is_empty() {
        read = quote! { ::runbook_sdk::__private::nested(#read, &[#(#flattened),*]) };
    }
    let serde = serde(side, name, &shadow, &read);
    Ok(quote! {
        impl #path for #name {
            const SCHEMA: ::runbook_sdk::__private::Pieces = #schema;
            #known
        }
        #serde
    })
}

/// Checks that a field's `image_unless` names fields. Those of flattened structs are left to `runbook plugin build`.
fn check_image_unless(field: &Field<'_>, fields: &[Field<'_>]) -> syn::Result<()> {
    let keyword = |wanted: &str| field.attributes.keywords.iter().find(|(keyword, _)| *keyword == wanted);
    let Some((_, unless)) = keyword(IMAGE_UNLESS) else { return Ok(()) };
    if keyword(IMAGE).is_none() {
        return Err(syn::Error::new(field.ident.span(), "`image_unless` needs `image`"));
    }

    for condition in unless.as_array().into_iter().flatten().filter_map(Value::as_str) {
        let name = Condition::parse(condition).input().split('.').next().unwrap_or_default();
        if !fields.iter().any(|other| other.key == name || other.attributes.flatten) {
            return Err(syn::Error::new(field.ident.span(), format!("`image_unless`: there is no field {name:?}")));
        }
    }
    Ok(())
}

fn struct_schema(path: &TokenStream, fields: &[Field<'_>], whole: &Attributes) -> TokenStream {
    let mut pieces = Pieces::default();
    let needed: Vec<&str> = fields.iter().filter(|f| !f.may_be_left_out()).map(|field| field.key.as_str()).collect();
    pieces.text(r#""type":"object","additionalProperties":false"#);
    if !needed.is_empty() {
        pieces.text(&format!(r#","required":{}"#, Value::from(needed)));
    }
    let required =
        |keys: &[LitStr]| serde_json::json!({ "required": keys.iter().map(LitStr::value).collect::<Vec<_>>() });
    let one_of = whole.one_of.iter().map(|alternatives| alternatives.iter().map(|keys| required(&keys.0)).collect());
    let one_of: Vec<Value> = one_of.collect();
    match one_of.as_slice() {
        [] => {}
        [alternatives] => pieces.text(&format!(r#","oneOf":{alternatives}"#)),
        several => {
            let several = several.iter().map(|alternatives| serde_json::json!({ "oneOf": alternatives }));
            pieces.text(&format!(r#","allOf":{}"#, several.collect::<Value>()));
        }
    }
    if !whole.any_of.is_empty() {
        let alternatives = whole.any_of.iter().map(|key| required(std::slice::from_ref(key)));
        pieces.text(&format!(r#","anyOf":{}"#, alternatives.collect::<Value>()));
    }
    if let Some(rules) = &whole.rules {
        pieces.text(&format!(",{rules}"));
    }
    pieces.text(r#","properties":{"#);
    properties(&mut pieces, path, fields);
    pieces.text("}");
    pieces.end()
}

/// The members of `properties`.
fn properties(pieces: &mut Pieces, path: &TokenStream, fields: &[Field<'_>]) {
    for (index, Field { ty, key, doc, attributes, .. }) in fields.iter().enumerate() {
        if index > 0 {
            pieces.text(",");
        }
        if attributes.flatten {
            pieces.of(&quote! { ::runbook_sdk::__private::flattened::<#ty>() });
            continue;
        }
        pieces.text(&format!("{}:{{", Value::from(key.as_str())));
        pieces.of(&quote! { <#ty as #path>::SCHEMA });
        pieces.text(r#","description":""#);
        pieces.within_string(doc);
        pieces.of(&quote! { <#ty as #path>::MEANING });
        pieces.text("\"");
        for (keyword, value) in &attributes.keywords {
            pieces.text(&format!(",{}:{value}", Value::from(*keyword)));
        }
        if let Some(json) = attributes.json_default() {
            pieces.text(&format!(r#","default":{json}"#));
        }
        pieces.text("}");
    }
}

fn of_enum(side: Side, input: &DeriveInput, data: &DataEnum) -> syn::Result<TokenStream> {
    let (name, path) = (&input.ident, side.path());
    let mut words = Vec::new();
    let mut meaning = String::new();
    let mut shadow = Vec::new();
    for variant in &data.variants {
        if !matches!(variant.fields, Fields::Unit) {
            return Err(syn::Error::new(variant.span(), "its variants are words: they hold no fields"));
        }
        let word =
            Attributes::of_variant(&variant.attrs)?.name.unwrap_or_else(|| hyphenated(&variant.ident.to_string()));
        let doc = doc(&variant.attrs);
        if !doc.is_empty() {
            meaning.extend([" `", &word, "`: ", &doc]);
        }
        let ident = &variant.ident;
        shadow.push(quote! { #[serde(rename = #word)] #ident });
        words.push(word);
    }
    let mut schema = Pieces::default();
    schema.text(&format!(r#""type":"string","enum":{}"#, Value::from(words)));
    let schema = schema.end();
    let mut pieces = Pieces::default();
    pieces.within_string(&meaning);
    let meaning = pieces.end();
    let shadow = quote! { enum Shadow { #(#shadow),* } };
    let serde = serde(side, name, &shadow, &quote! { deserializer });
    Ok(quote! {
        impl #path for #name {
            const SCHEMA: ::runbook_sdk::__private::Pieces = #schema;
            const MEANING: ::runbook_sdk::__private::Pieces = #meaning;
        }
        #serde
    })
}

/// serde's trait for a type, by a copy of it that serde's derive is made for.
fn serde(side: Side, name: &Ident, shadow: &TokenStream, read: &TokenStream) -> TokenStream {
    let remote = name.to_string();
    let head = |derive: TokenStream| {
        quote! {
            #[derive(#derive)]
            #[serde(crate = "::runbook_sdk::__private::serde", remote = #remote, deny_unknown_fields)]
            #[allow(dead_code, reason = "it lends its fields to serde")]
            #shadow
        }
    };
    match side {
        Side::Input => {
            let shadow = head(quote! { ::runbook_sdk::__private::serde::Deserialize });
            quote! {
                const _: () = {
                    #shadow

                    impl<'de> ::runbook_sdk::__private::serde::Deserialize<'de> for #name {
                        fn deserialize<D: ::runbook_sdk::__private::serde::Deserializer<'de>>(
                            deserializer: D,
                        ) -> ::core::result::Result<Self, D::Error> {
                            let given = #read;
                            Shadow::deserialize(given).map_err(::runbook_sdk::__private::serde::de::Error::custom)
                        }
                    }
                };
            }
        }
        Side::Output => {
            let shadow = head(quote! { ::runbook_sdk::__private::serde::Serialize });
            quote! {
                const _: () = {
                    #shadow

                    impl ::runbook_sdk::__private::serde::Serialize for #name {
                        fn serialize<S: ::runbook_sdk::__private::serde::Serializer>(
                            &self,
                            serializer: S,
                        ) -> ::core::result::Result<S::Ok, S::Error> {
                            Shadow::serialize(self, serializer)
                        }
                    }
                };
            }
        }
    }
}

/// By its name, as serde does it: a type that is called otherwise is not recognised.
fn is_option(ty: &Type) -> bool {
    matches!(ty, Type::Path(path) if path.path.segments.last().is_some_and(|last| last.ident == "Option"))
}

/// `ThisBoot` as `this-boot`.
fn hyphenated(name: &str) -> String {
    let mut word = String::new();
    for (index, c) in name.char_indices() {
        if c.is_ascii_uppercase() && index > 0 {
            word.push('-');
        }
        word.push(c.to_ascii_lowercase());
    }
    word
}

#[cfg(test)]
mod tests {
    use syn::parse_quote;

    use super::*;

    #[test]
    fn mistakes_are_named() {
        let cases: [(DeriveInput, &str); 14] = [
            (parse_quote! { struct A { /** x */ #[input(image = "docker")] a: String } }, "must be one of \"name\""),
            (parse_quote! { struct A { /** x */ #[input(image_unless = "a")] a: String } }, "must be a list"),
            (parse_quote! { struct A { /** x */ #[input(image_unless = ["a"])] a: String } }, "needs `image`"),
            (
                parse_quote! { struct A { /** x */ #[input(image = "name", image_unless = ["b=1"])] a: String } },
                "there is no field \"b\"",
            ),
            (parse_quote! { struct A { a: String } }, "needs a doc comment"),
            (parse_quote! { struct A(String); }, "its fields need names"),
            (parse_quote! { struct A<T> { /** x */ a: T } }, "must not be generic"),
            (parse_quote! { enum A { B(String) } }, "hold no fields"),
            (
                parse_quote! { struct A { /** x */ #[input(patern = "x")] a: String } },
                "a field knows `name`, `default`",
            ),
            (parse_quote! { struct A { /** x */ #[input(default = 1 + 1)] a: u8 } }, "a text, a number"),
            (parse_quote! { #[input(one_of("b"))] struct A { /** x */ a: Option<u8> } }, "no field of this name"),
            (parse_quote! { #[input(one_of("a"))] struct A { /** x */ a: u8 } }, "may be left out"),
            (parse_quote! { #[input(schema = "[]")] struct A(u8); }, "no JSON object"),
            (parse_quote! { #[input(schema = "{}")] struct A(u8); }, "says nothing"),
        ];
        for (item, expect) in cases {
            let error = derive(Side::Input, &item).expect_err(expect).to_string();
            assert!(error.contains(expect), "{error:?} does not say {expect:?}");
        }
    }

    #[test]
    fn only_the_first_paragraph_of_a_comment_is_shown() {
        let item: DeriveInput =
            parse_quote! { #[doc = " One"] #[doc = " line."] #[doc = ""] #[doc = " Mine."] struct A; };
        assert_eq!(doc(&item.attrs), "One line.");
    }

    #[test]
    fn the_items_of_a_list_have_a_pattern() {
        let item = parse_quote! { struct A { /** x */ #[input(item_pattern = "^[a-z]+$")] a: Vec<String> } };
        let code = derive(Side::Input, &item).expect("is right").to_string().replace('\\', "");
        assert!(code.contains(r#""allOf":[{"items":{"pattern":"^[a-z]+$"}}]"#), "{code}");
    }

    #[test]
    fn alternatives_may_be_several_keys_and_stand_beside_others() {
        let code = |item: DeriveInput| derive(Side::Input, &item).expect("is right").to_string().replace('\\', "");
        let one = code(parse_quote! {
            #[input(one_of("a", ("b", "c")))]
            struct A { /** x */ a: Option<u8>, /** x */ b: Option<u8>, /** x */ c: Option<u8> }
        });
        assert!(one.contains(r#","oneOf":[{"required":["a"]},{"required":["b","c"]}],"#), "{one}");
        let two = code(parse_quote! {
            #[input(one_of("a", "b"), one_of("c", "d"))]
            struct A { /** x */ a: Option<u8>, /** x */ b: Option<u8>, /** x */ c: Option<u8>, /** x */ d: Option<u8> }
        });
        let both = r#","allOf":[{"oneOf":[{"required":["a"]},{"required":["b"]}]},{"oneOf":[{"required":["c"]},"#;
        assert!(two.contains(both), "{two}");
    }

    #[test]
    fn a_type_may_state_its_schema() {
        let item =
            parse_quote! { #[input(schema = r#"{ "type": ["string", "integer"] }"#)] enum A { B(String), C(i64) } };
        let code = derive(Side::Input, &item).expect("is right").to_string().replace('\\', "");
        assert!(code.contains(r#""type":["string","integer"]"#), "{code}");
        assert!(!code.contains("Deserialize"), "{code}");
    }

    #[test]
    fn a_struct_may_have_rules_of_its_own() {
        let item = parse_quote! {
            #[input(rules = r#"{ "dependentRequired": { "a": ["b"] } }"#)]
            struct A { /** x */ a: Option<u8>, /** x */ b: Option<u8> }
        };
        let code = derive(Side::Input, &item).expect("is right").to_string().replace('\\', "");
        assert!(code.contains(r#"false,"dependentRequired":{"a":["b"]},"properties":{"#), "{code}");
    }

    #[test]
    fn a_flattened_struct_has_no_key_of_its_own() {
        let item = parse_quote! { struct A { /** x */ a: u8, #[input(flatten)] more: More } };
        let code = derive(Side::Input, &item).expect("is right").to_string().replace('\\', "");
        assert!(code.contains(r#""required":["a"],"properties""#) && code.contains("flattened :: < More >"), "{code}");
        assert!(!code.contains(r#""more""#), "{code}");
    }

    #[test]
    fn words_have_hyphens() {
        assert_eq!((hyphenated("ThisBoot"), hyphenated("All")), ("this-boot".to_owned(), "all".to_owned()));
    }
}
