//! Filters on lists and tables.

use minijinja::value::{Kwargs, Rest, ValueKind};
use minijinja::{Error, Value};

use crate::arguments::{failure, list};

pub(crate) fn unique(values: impl Iterator<Item = Value>) -> Result<Value, Error> {
    let mut all: Vec<Value> = Vec::new();
    for value in values {
        if !all.contains(&value) {
            all.push(value);
        }
    }
    Ok(Value::from(all))
}

/// Returns the field names that `dict2items` and `items2dict` use for key and value.
fn key_and_value(options: &Kwargs) -> Result<(String, String), Error> {
    let name = |option: &str, usual: &str| -> Result<String, Error> {
        Ok(options.get::<Option<String>>(option)?.unwrap_or_else(|| usual.to_owned()))
    };
    let names = (name("key_name", "key")?, name("value_name", "value")?);
    options.assert_all_used()?;
    Ok(names)
}

pub(crate) fn dict2items(value: &Value, options: Kwargs) -> Result<Value, Error> {
    let (key_name, value_name) = key_and_value(&options)?;
    if value.kind() != ValueKind::Map {
        return Err(failure(format!("`dict2items` needs a table, not {}", value.kind())));
    }
    let item = |key: Value| {
        let inner = value.get_item(&key)?;
        Ok(Value::from_pairs([(key_name.clone(), key), (value_name.clone(), inner)]))
    };
    value.try_iter()?.map(item).collect::<Result<Vec<_>, Error>>().map(Value::from)
}

pub(crate) fn items2dict(value: &Value, options: Kwargs) -> Result<Value, Error> {
    let (key_name, value_name) = key_and_value(&options)?;
    let pair = |item: Value| Ok((item.get_attr(&key_name)?, item.get_attr(&value_name)?));
    list(value)?.into_iter().map(pair).collect::<Result<Vec<_>, Error>>().map(Value::from_pairs)
}

pub(crate) fn combine(value: &Value, others: Rest<Value>, options: Kwargs) -> Result<Value, Error> {
    let is_deep = options.get::<Option<bool>>("recursive")?.unwrap_or_default();
    options.assert_all_used()?;
    others.iter().try_fold(value.clone(), |all, other| merge_maps(&all, other, is_deep))
}

fn merge_maps(one: &Value, other: &Value, is_deep: bool) -> Result<Value, Error> {
    if one.kind() != ValueKind::Map || other.kind() != ValueKind::Map {
        return Err(failure("`combine` needs tables"));
    }

    let mut pairs: Vec<(Value, Value)> = Vec::new();
    for key in one.try_iter()? {
        let inner = one.get_item(&key)?;
        pairs.push((key, inner));
    }

    for key in other.try_iter()? {
        let new = other.get_item(&key)?;
        match pairs.iter_mut().find(|(known, _)| *known == key) {
            Some((_, old)) if is_deep && old.kind() == ValueKind::Map && new.kind() == ValueKind::Map => {
                *old = merge_maps(old, &new, true)?;
            }
            Some((_, old)) => *old = new,
            None => pairs.push((key, new)),
        }
    }
    Ok(Value::from_pairs(pairs))
}

pub(crate) fn flatten(value: &Value) -> Result<Value, Error> {
    fn put(value: Value, all: &mut Vec<Value>) -> Result<(), Error> {
        match value.kind() {
            ValueKind::Seq | ValueKind::Iterable => value.try_iter()?.try_for_each(|inner| put(inner, all)),
            _ => {
                all.push(value);
                Ok(())
            }
        }
    }
    let mut all = Vec::new();
    list(value)?.into_iter().try_for_each(|inner| put(inner, &mut all))?;
    Ok(Value::from(all))
}
