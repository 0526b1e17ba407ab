//! One violation of each entry in `clippy.toml`. Clippy reports an unfulfilled expectation if an entry does not fire.

macro_rules! expect_each {
    ($lint:path: $($violation:expr;)*) => {$(
        #[expect($lint, reason = "clippy.toml must disallow this")]
        let _ = $violation;
    )*};
}

#[expect(dead_code, reason = "only linted")]
fn violations(instant: std::time::Instant, x: f64) {
    expect_each! { clippy::disallowed_methods:
        std::time::SystemTime::now();
        std::time::SystemTime::elapsed(&std::time::UNIX_EPOCH);
        std::time::Instant::now();
        std::time::Instant::elapsed(&instant);

        getrandom::fill(&mut []);
        getrandom::fill_uninit(&mut []);
        getrandom::u32();
        getrandom::u64();
        rand::rng();
        rand::random::<u8>();
        rand::random_bool(0.5);
        rand::random_range(0..2);

        std::env::var("A");
        std::env::var_os("A");
        std::env::vars();
        std::env::vars_os();
        std::env::args();
        std::env::args_os();
        std::env::current_dir();
        std::env::current_exe();
        std::env::home_dir();
        std::env::temp_dir();
        std::process::id();
        std::thread::current();
        std::thread::available_parallelism();

        f64::sin(x);
        f64::cos(x);
        f64::tan(x);
        f64::sin_cos(x);
        f64::asin(x);
        f64::acos(x);
        f64::atan(x);
        f64::sinh(x);
        f64::cosh(x);
        f64::tanh(x);
        f64::asinh(x);
        f64::acosh(x);
        f64::atanh(x);
        f64::exp(x);
        f64::exp2(x);
        f64::exp_m1(x);
        f64::ln(x);
        f64::ln_1p(x);
        f64::log2(x);
        f64::log10(x);
        f64::cbrt(x);
        f64::atan2(x, x);
        f64::hypot(x, x);
        f64::log(x, x);
        f64::powf(x, x);
        f64::powi(x, 3);
    }
    expect_each! { clippy::disallowed_types:
        None::<std::collections::HashMap<u8, u8>>;
        None::<std::collections::HashSet<u8>>;
        None::<std::hash::RandomState>;
    }
}
