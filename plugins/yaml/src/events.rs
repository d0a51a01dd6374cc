//! A safe iterator over the events of libyaml's parser. `yaml_serde` uses the same parser, but doesn't expose them.

use std::ffi::{CStr, c_char};
use std::fmt;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::ops::Range;

use libyaml_rs as sys;

/// One step of the parser through a text.
#[derive(Debug)]
pub struct Event {
    /// What the parser has found.
    pub kind: EventKind,
    /// The anchor that this value defines.
    pub anchor: Option<String>,
    /// The value's tag, in full: `!!str` is `tag:yaml.org,2002:str`.
    pub tag: Option<String>,
    /// The event's bytes in the text, with anchor and tag.
    pub span: Range<usize>,
    /// The line where it begins, from 1.
    pub line: u64,
}

/// The kinds of events.
#[derive(Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A document begins. Its one value follows.
    Document,
    /// A reference to the value with this anchor.
    Alias(String),
    /// A single value.
    Scalar {
        /// The value, with its escapes resolved.
        text: String,
        /// True if it's neither quoted nor a block.
        is_plain: bool,
    },
    /// A list begins.
    List,
    /// A table begins. Keys and values follow in turn.
    Table,
    /// The innermost list or table ends.
    End,
}

/// A mistake in YAML. It quotes nothing of the text.
#[derive(Debug)]
pub struct SyntaxError(String);

impl fmt::Display for SyntaxError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for SyntaxError {}

/// The events of a text. They end after the first error.
pub struct Events<'text> {
    /// The parser points to itself, so it stays at one address on the heap, and is only used through this pointer.
    parser: *mut sys::yaml_parser_t,
    has_ended: bool,
    text: PhantomData<&'text str>,
}

impl<'text> Events<'text> {
    /// Starts to parse a text.
    pub fn new(text: &'text str) -> Self {
        let parser = Box::into_raw(Box::<sys::yaml_parser_t>::new_uninit()).cast();
        // SAFETY: the parser is initialised before it's used, and `'text` keeps its input alive.
        unsafe {
            assert!(sys::yaml_parser_initialize(parser).ok, "out of memory");
            sys::yaml_parser_set_encoding(parser, sys::YAML_UTF8_ENCODING);
            sys::yaml_parser_set_input_string(parser, text.as_ptr(), text.len() as u64);
        }
        Self { parser, has_ended: false, text: PhantomData }
    }

    fn error(&self) -> SyntaxError {
        // SAFETY: the parser is initialised, and its messages are static C strings or null.
        let (parser, problem, context) = unsafe {
            let parser = &*self.parser;
            (parser, string(parser.problem.cast()).unwrap_or_default(), string(parser.context.cast()))
        };
        let at = |mark: sys::yaml_mark_t| format!("at line {} column {}", mark.line + 1, mark.column + 1);
        SyntaxError(match context {
            _ if parser.error == sys::YAML_READER_ERROR => format!("{problem} at byte {}", parser.problem_offset),
            Some(context) => format!("{problem} {}, {context} {}", at(parser.problem_mark), at(parser.context_mark)),
            None => format!("{problem} {}", at(parser.problem_mark)),
        })
    }
}

impl Iterator for Events<'_> {
    type Item = Result<Event, SyntaxError>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.has_ended {
            let mut raw = MaybeUninit::<sys::yaml_event_t>::uninit();
            // SAFETY: the parser is initialised, and hasn't failed before.
            if !unsafe { sys::yaml_parser_parse(self.parser, raw.as_mut_ptr()) }.ok {
                self.has_ended = true;
                return Some(Err(self.error()));
            }
            // SAFETY: the parser has written the event, and it's deleted once, after it was copied.
            let event = unsafe {
                let raw = raw.assume_init_mut();
                self.has_ended = raw.type_ == sys::YAML_STREAM_END_EVENT;
                let event = copy(raw);
                sys::yaml_event_delete(raw);
                event
            };
            if event.is_some() {
                return event.map(Ok);
            }
        }
        None
    }
}

impl Drop for Events<'_> {
    fn drop(&mut self) {
        // SAFETY: `new` has allocated and initialised the parser, and nothing uses it after this.
        unsafe {
            sys::yaml_parser_delete(self.parser);
            drop(Box::from_raw(self.parser.cast::<MaybeUninit<sys::yaml_parser_t>>()));
        }
    }
}

/// Copies an event. Returns `None` for the kinds that nobody needs.
///
/// # Safety
///
/// The event must come from the parser, and must not have been deleted.
unsafe fn copy(raw: &sys::yaml_event_t) -> Option<Event> {
    // SAFETY: an event's type says which field of its union is set. A scalar's value has `length` bytes.
    let (kind, anchor, tag) = unsafe {
        match raw.type_ {
            sys::YAML_DOCUMENT_START_EVENT => (EventKind::Document, None, None),
            sys::YAML_ALIAS_EVENT => (EventKind::Alias(string(raw.data.alias.anchor)?), None, None),
            sys::YAML_SCALAR_EVENT => {
                let scalar = raw.data.scalar;
                let text = String::from_utf8_lossy(std::slice::from_raw_parts(scalar.value, scalar.length as usize));
                let is_plain = scalar.style == sys::YAML_PLAIN_SCALAR_STYLE;
                (EventKind::Scalar { text: text.into_owned(), is_plain }, string(scalar.anchor), string(scalar.tag))
            }
            sys::YAML_SEQUENCE_START_EVENT => {
                (EventKind::List, string(raw.data.sequence_start.anchor), string(raw.data.sequence_start.tag))
            }
            sys::YAML_MAPPING_START_EVENT => {
                (EventKind::Table, string(raw.data.mapping_start.anchor), string(raw.data.mapping_start.tag))
            }
            sys::YAML_SEQUENCE_END_EVENT | sys::YAML_MAPPING_END_EVENT => (EventKind::End, None, None),
            _ => return None,
        }
    };
    let span = raw.start_mark.index as usize..raw.end_mark.index as usize;
    Some(Event { kind, anchor, tag, span, line: raw.start_mark.line + 1 })
}

/// Copies a C string.
///
/// # Safety
///
/// The pointer must be null, or point to a string that ends with a zero.
unsafe fn string(pointer: *const u8) -> Option<String> {
    // SAFETY: the caller has promised that.
    (!pointer.is_null()).then(|| unsafe { CStr::from_ptr(pointer.cast::<c_char>()) }.to_string_lossy().into_owned())
}
