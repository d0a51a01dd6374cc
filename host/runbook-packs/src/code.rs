//! Checks that a component can be compiled in reasonable time and memory, before it is compiled.

use wasmparser::{FunctionBody, Operator, Parser, Payload};

/// The maximum bytes of one function, which the compiler processes as a whole. The largest ones in interpreters have a
/// fifth of that.
const MAX_FUNCTION: usize = 1 << 20;

/// The maximum number of functions in all modules. An interpreter with its libraries has about 50,000.
const MAX_FUNCTIONS: usize = 250_000;

/// The maximum bytes of code in all modules.
const MAX_CODE: usize = 64 << 20;

/// The maximum nesting of blocks. Compile time grows with its square. An interpreter's `switch` has a few hundred
/// levels.
const MAX_DEPTH: usize = 5_000;

/// The reason why a component isn't compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodeError {
    /// A function is too large.
    #[error("it has a function of more than {} MiB of code", MAX_FUNCTION >> 20)]
    Function,
    /// There are too many functions.
    #[error("it has more than {MAX_FUNCTIONS} functions")]
    Functions,
    /// There is too much code.
    #[error("it has more than {} MiB of code", MAX_CODE >> 20)]
    Code,
    /// Blocks are nested too deeply.
    #[error("it has a function with blocks that are nested more than {MAX_DEPTH} deep")]
    Depth,
    /// The WebAssembly is invalid.
    #[error("it is damaged, or newer than this version of runbook: {0}")]
    Malformed(String),
}

/// Checks the size and nesting of a component's code.
///
/// # Errors
///
/// Returns the first limit that is exceeded.
pub fn check_code(bytes: &[u8]) -> Result<(), CodeError> {
    let (mut functions, mut code) = (0usize, 0usize);
    for payload in Parser::new(0).parse_all(bytes) {
        match payload.map_err(malformed)? {
            Payload::CodeSectionStart { count, size, .. } => {
                functions = functions.saturating_add(count as usize);
                code = code.saturating_add(size as usize);
                if functions > MAX_FUNCTIONS {
                    return Err(CodeError::Functions);
                }
                if code > MAX_CODE {
                    return Err(CodeError::Code);
                }
            }
            Payload::CodeSectionEntry(body) => check_function(&body)?,
            _ => {}
        }
    }
    Ok(())
}

fn check_function(body: &FunctionBody<'_>) -> Result<(), CodeError> {
    let length = body.as_bytes().len();
    if length > MAX_FUNCTION {
        return Err(CodeError::Function);
    }
    // A block takes three bytes including its end, so a short function can't be nested too deeply.
    if length / 3 < MAX_DEPTH {
        return Ok(());
    }
    let mut depth = 0usize;
    for operator in body.get_operators_reader().map_err(malformed)? {
        match operator.map_err(malformed)? {
            Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } | Operator::TryTable { .. } => {
                depth += 1
            }
            Operator::End => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > MAX_DEPTH {
            return Err(CodeError::Depth);
        }
    }
    Ok(())
}

fn malformed(error: wasmparser::BinaryReaderError) -> CodeError {
    CodeError::Malformed(error.to_string())
}
