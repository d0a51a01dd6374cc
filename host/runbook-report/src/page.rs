//! The look and the escaping that reports share with other HTML pages.

use minijinja::{Environment, Error};

use crate::report::{html, template};

/// The style sheet of reports. Other pages add their own rules to it.
pub const STYLE: &str = include_str!("report/report.css");

/// Creates a template environment that escapes every value for HTML, and in which an undefined name is an error.
///
/// # Errors
///
/// The settings are wrong, which is a bug in the program.
pub fn environment() -> Result<Environment<'static>, Error> {
    let mut env = template::environment()?;
    html::prepare(&mut env);
    Ok(env)
}
