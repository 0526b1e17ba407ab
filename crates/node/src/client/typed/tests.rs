use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Debug;

use bytes::Bytes;
use quorate_keyspace::Rng;

use super::*;

/// Returns the arguments as the strings that a command would store and return.
fn stored(value: &impl ToArgs) -> Vec<Value> {
    let args = Arguments::of(value).unwrap();
    args.slices().into_iter().map(|arg| Value::Bulk(Bytes::copy_from_slice(arg))).collect()
}

#[track_caller]
fn round_trips<T: ToArgs + FromReply + PartialEq + Debug>(value: T) {
    let [reply] = <[Value; 1]>::try_from(stored(&value)).unwrap();
    assert_eq!(T::from_owned(reply).unwrap(), value);
}

#[track_caller]
fn round_trips_as_list<T: ToArgs + FromReply + PartialEq + Debug>(value: T) {
    assert_eq!(T::from_owned(Value::Array(stored(&value))).unwrap(), value);
}

fn rng(seed: u64) -> Rng {
    Rng::new(u128::from(seed).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835).to_le_bytes())
}

fn number(rng: &mut Rng) -> u64 {
    rng.next_u64() >> rng.index(64)
}

fn text(rng: &mut Rng) -> String {
    (0..rng.index(200)).filter_map(|_| char::from_u32(rng.index(0x900) as u32)).collect()
}

fn list<T>(rng: &mut Rng, item: impl Fn(&mut Rng) -> T) -> Vec<T> {
    (0..rng.index(12)).map(|_| item(rng)).collect()
}

#[test]
fn values_round_trip() {
    for seed in 0..300 {
        let rng = &mut rng(seed);
        round_trips(number(rng));
        round_trips((number(rng) as i64).wrapping_neg());
        round_trips(rng.next_u64() as i8);
        round_trips(i128::from(rng.next_u64() as i64) << 60);
        Some(f64::from_bits(rng.next_u64()))
            .filter(|float| !float.is_nan())
            .into_iter()
            .for_each(round_trips);
        Some(f32::from_bits(rng.next_u64() as u32))
            .filter(|float| !float.is_nan())
            .into_iter()
            .for_each(round_trips);
        round_trips(seed % 2 == 0);
        round_trips(text(rng));
        round_trips(list(rng, |rng| rng.next_u64() as u8));
        round_trips(Bytes::from(text(rng)));
        round_trips(Json(list(rng, |rng| (number(rng) as f64 / 997.0, number(rng) as f32 / 997.0))));
        round_trips(Json((text(rng), list(rng, number), Some(seed).filter(|seed| seed % 2 == 0))));
        round_trips_as_list((text(rng), number(rng), true));
        round_trips_as_list(list(rng, text));
        round_trips_as_list(list(rng, |rng| (text(rng), number(rng), text(rng))));
        round_trips_as_list(BTreeSet::from_iter(list(rng, number)));
        round_trips_as_list(HashMap::<_, _>::from_iter(list(rng, |rng| (text(rng), Json(list(rng, text))))));
    }
    [f64::INFINITY, f64::NEG_INFINITY, f64::MIN_POSITIVE].into_iter().for_each(round_trips);
    round_trips(i64::MIN);
}

fn any_reply(rng: &mut Rng, depth: usize) -> Value {
    let nested = |rng: &mut Rng| any_reply(rng, depth - 1);
    match rng.index(if depth == 0 { 7 } else { 10 }) {
        0 => Value::Null,
        1 => Value::Integer(number(rng) as i64),
        2 => Value::Double(f64::from_bits(rng.next_u64())),
        3 => Value::Bulk(number(rng).to_string().into()),
        4 => Value::Bulk(list(rng, |rng| rng.next_u64() as u8).into()),
        5 => Value::Boolean(true),
        6 => Value::Error("ERR nested".into()),
        7 => Value::Array(list(rng, nested)),
        8 => Value::Set(list(rng, nested)),
        _ => Value::Map(list(rng, |rng| (nested(rng), nested(rng)))),
    }
}

fn message<T: FromReply>(reply: Value) -> Option<String> {
    convert::<T>(&[b"hget", b"key"], reply).err().map(|error| error.to_string())
}

#[test]
fn a_wrong_type_is_an_error_that_names_the_command_and_both_types() {
    let conversions = [
        message::<u16>,
        message::<f32>,
        message::<bool>,
        message::<Option<String>>,
        message::<Json<Vec<u32>>>,
        message::<(Value, Option<i64>)>,
        message::<Vec<(Value, Value, Value)>>,
        message::<BTreeMap<Bytes, Vec<Option<f64>>>>,
    ];
    for seed in 0..2000 {
        let reply = Some(any_reply(&mut rng(seed), 2)).filter(|reply| reply.as_error().is_none());
        for text in conversions.iter().filter_map(|convert| convert(reply.clone()?)) {
            let types = text.strip_prefix("HGET: cannot convert the reply: expected ");
            assert!(
                types.is_some_and(|types| types.contains(", found ") && !types.contains("::")),
                "{seed}: {text}"
            );
        }
    }
    let found = |text: Option<String>| text.unwrap().split_once("expected ").unwrap().1.to_owned();
    assert_eq!(found(message::<Vec<String>>(Value::Integer(1))), "Vec<String>, found an integer");
    assert_eq!(found(message::<String>(Value::Null)), "String, found null; use an Option");
    assert_eq!(found(message::<u16>(Value::Integer(-1))), "u16, found an integer that does not fit");
    assert_eq!(found(message::<i64>(Value::Double(1.5))), "i64, found a float that does not fit");
    assert_eq!(
        found(message::<i64>(Value::Bulk("secret".into()))),
        "i64, found a string that is not a number of that type"
    );
    assert_eq!(
        found(message::<(i64, i64)>(Value::Array(vec![]))),
        "(i64, i64), found a list of 0; use an Option"
    );
    assert_eq!(
        found(message::<Json<u32>>(Value::Bulk(r#""secret""#.into()))),
        "Json<u32>, found a string with JSON of another type at line 1, column 8"
    );
    assert_eq!(
        found(message::<HashMap<u32, u32>>(Value::Map(vec![(Value::Integer(1), Value::Integer(2)); 2]))),
        "HashMap<u32, u32>, found a map of 2 that repeats a key"
    );
}

#[test]
fn a_number_converts_only_without_loss() {
    fn to<T: FromReply>(reply: Value) -> Option<T> {
        T::from_reply(&reply).ok()
    }
    let (text, large) = (|text: &'static str| Value::Bulk(text.into()), 1_i64 << 60);
    assert_eq!(to(Value::Double(large as f64)), Some(large));
    assert_eq!(to(Value::Double(-0.0)), Some(0_u16));
    for reply in [Value::Double(1e30), Value::Double(f64::INFINITY), Value::Double(f64::NAN), text("1.5")] {
        assert_eq!(to::<u64>(reply), None);
    }

    assert_eq!(
        (to(Value::Integer(large)), to(text("1152921504606846976"))),
        (Some(large as f64), Some(large as f64))
    );
    assert_eq!(
        (to(text("13.36138933897018433")), to(text("-0.0e5"))),
        (Some(13.361_389_338_970_184), Some(0.0))
    );
    let lossy =
        [Value::Integer(large + 1), Value::Integer(i64::MAX), text("9007199254740993"), text("1e999")];
    for reply in lossy.into_iter().chain([text("1e-999")]) {
        assert_eq!(to::<f64>(reply), None);
    }

    assert_eq!((to(Value::Double(0.1)), to(Value::Double(0.1_f32.into()))), (Some(0.1_f32), Some(0.1_f32)));
    assert_eq!(to(Value::Double(f64::NEG_INFINITY)), Some(f32::NEG_INFINITY));
    for reply in [1e100, 1e-100, 0.123_456_789_012]
        .map(Value::Double)
        .into_iter()
        .chain([Value::Integer((1 << 24) + 1)])
    {
        assert_eq!(to::<f32>(reply), None);
    }
}

#[test]
fn a_value_that_json_cannot_hold_is_rejected() {
    #[derive(serde::Serialize)]
    enum Reading {
        Plain(f32),
        Named { values: HashMap<u32, Option<f64>> },
    }
    let named = |value| Reading::Named { values: [(1, None), (2, Some(value))].into() };
    assert!(Arguments::of(&Json((Reading::Plain(1.0), named(1.0)))).is_ok());
    for error in [
        Arguments::of(&("SET", "key", Json(HashMap::from([((1, 2), 3)])))),
        Arguments::of(&("SET", "key", Json([Reading::Plain(f32::INFINITY)]))),
        Arguments::of(&Command::new(("SET", "key", Json(named(f64::NAN)))).arg("NX")),
    ] {
        let error = error.unwrap_err();
        assert_eq!(error.kind(), CallErrorKind::Rejected);
        assert!(error.to_string().starts_with("SET: cannot write an argument as JSON"), "{error}");
    }
}
