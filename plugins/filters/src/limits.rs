//! Limits the work that one template can do.

use minijinja::{Error, ErrorKind, State, Value};

/// The maximum number of operations in one template, such as reading a name, calling a filter or writing a piece of
/// text. minijinja also counts one for each 64 bytes of text, and for every two items that it goes through.
pub(crate) const MAX_OPERATIONS: u64 = 100_000_000;

/// The maximum count of numbers that all calls of `range` in one template can produce. This needs its own limit,
/// because our filters go through all of them in one operation.
const MAX_RANGE_ITEMS: usize = 2_000_000;

/// Names the limit, if the error is that a template took too many operations.
pub fn exceeded_limit(error: &Error) -> Option<String> {
    (error.kind() == ErrorKind::OutOfFuel).then(|| {
        format!(
            "the loops of this template run too long: it can take at most {} million operations",
            MAX_OPERATIONS / 1_000_000
        )
    })
}

/// Implements minijinja's `range`, limited by [`MAX_RANGE_ITEMS`].
pub(crate) fn range(
    state: &mut State<'_, '_>,
    lower: isize,
    upper: Option<isize>,
    step: Option<isize>,
) -> Result<Value, Error> {
    struct Produced(usize);
    let numbers = minijinja::functions::range(lower, upper, step)?;
    let Produced(produced) = state.get_or_insert_extension(Produced(0));
    *produced += numbers.len().unwrap_or_default();
    if *produced > MAX_RANGE_ITEMS {
        let most = MAX_RANGE_ITEMS / 1_000_000;
        let message =
            format!("the loops of this template run too long: `range` can produce at most {most} million numbers");
        return Err(Error::new(ErrorKind::InvalidOperation, message));
    }
    Ok(numbers)
}
