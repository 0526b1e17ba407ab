//! Powers of floats, for `^` and `math.pow`.
//!
//! Invariant: only operations that IEEE 754 defines exactly are used, so every platform gives the same bits.

use std::f64::consts::{LN_2, SQRT_2};

/// Powers with an integer exponent up to this one are multiplied out. No higher power lies exactly between two floats.
const MULTIPLIED_MAX: f64 = 64.0;
/// Below this, the low half of a [`Wide`] loses bits to underflow.
const WIDE_MIN: f64 = 1e-270;
/// The terms of the logarithm's series, and how many of them need double precision twice. Each adds five bits.
const TERMS: u32 = 16;
const WIDE_TERMS: u32 = 6;
const WIDE_LN_2: Wide = Wide(LN_2, 2.319_046_813_846_299_6e-17);

/// The power with an error below one unit in the last place. It makes `10 ^ -5` differ from `1e-5`.
pub(super) extern "C" fn approximate(base: f64, exponent: f64) -> f64 {
    libm::pow(base, exponent)
}

/// The power, rounded to the nearest float unless it is subnormal or within about 2⁻⁷⁰ of a tie.
pub(super) extern "C" fn rounded(base: f64, exponent: f64) -> f64 {
    let estimate = libm::pow(base, exponent);
    let (base, size) = (base.abs(), estimate.abs());
    if !size.is_normal() || !base.is_normal() || base == 1.0 {
        return estimate;
    }
    let better = if exponent.fract() == 0.0 && (0.0..=MULTIPLIED_MAX).contains(&exponent) && size > WIDE_MIN {
        multiplied(base, exponent as u32)
    } else {
        let Wide(relative_error, _) =
            logarithm(base).times(Wide(exponent, 0.0)).plus(logarithm(size).negated());
        size.mul_add(relative_error, size)
    };
    if better.is_finite() { better.copysign(estimate) } else { estimate }
}

fn multiplied(base: f64, exponent: u32) -> f64 {
    let bits = (0..u32::BITS - exponent.leading_zeros()).rev();
    let product = bits.fold(Wide(1.0, 0.0), |product, bit| {
        let square = product.times(product);
        if (exponent >> bit) & 1 == 1 { square.times(Wide(base, 0.0)) } else { square }
    });
    product.0
}

/// The natural logarithm of a positive number, by ln m = 2 (s + s³/3 + s⁵/5 + …) with s = (m − 1) / (m + 1).
fn logarithm(number: f64) -> Wide {
    let (fraction, scale) = libm::frexp(number);
    let (mantissa, scale) =
        if fraction < SQRT_2 / 2.0 { (2.0 * fraction, scale - 1) } else { (fraction, scale) };
    let s = Wide::quotient(mantissa - 1.0, Wide::sum(mantissa, 1.0));
    let square = s.times(s);
    let divisor = |term: u32| f64::from(2 * term + 1);
    let tail = (WIDE_TERMS..TERMS).rev().fold(0.0, |sum, term| sum * square.0 + 2.0 / divisor(term));
    let series = (0..WIDE_TERMS).rev().fold(Wide(tail, 0.0), |sum, term| {
        sum.times(square).plus(Wide::quotient(2.0, Wide(divisor(term), 0.0)))
    });
    WIDE_LN_2.times(Wide(f64::from(scale), 0.0)).plus(s.times(series))
}

/// A double-double: the nearest float, and the remainder.
#[derive(Debug, Clone, Copy)]
struct Wide(f64, f64);

impl Wide {
    /// The exact sum (Knuth's TwoSum).
    fn sum(a: f64, b: f64) -> Wide {
        let high = a + b;
        let from_b = high - a;
        Wide(high, (a - (high - from_b)) + (b - from_b))
    }

    fn quotient(dividend: f64, divisor: Wide) -> Wide {
        let high = dividend / divisor.0;
        Wide::sum(high, (high.mul_add(-divisor.0, dividend) - high * divisor.1) / divisor.0)
    }

    fn plus(self, other: Wide) -> Wide {
        let Wide(high, low) = Wide::sum(self.0, other.0);
        Wide::sum(high, low + (self.1 + other.1))
    }

    fn times(self, other: Wide) -> Wide {
        let high = self.0 * other.0;
        Wide::sum(high, self.0.mul_add(other.0, -high) + (self.0 * other.1 + self.1 * other.0))
    }

    fn negated(self) -> Wide {
        Wide(-self.0, -self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powers_of_ten_equal_their_literals() {
        for exponent in -307..=308 {
            let literal: f64 = format!("1e{exponent}").parse().expect("a number");
            assert_eq!(rounded(10.0, f64::from(exponent)), literal);
        }
    }

    /// IEEE 754 rounds these three operations correctly, and so does the conversion of an integer.
    #[test]
    fn powers_equal_correctly_rounded_operations() {
        for i in 1..20_000_u64 {
            let base = f64::from_bits(0x3000_0000_0000_0000 + (i.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 3));
            assert_eq!(
                [0.5, -1.0, 2.0].map(|exponent| rounded(base, exponent)),
                [base.sqrt(), 1.0 / base, base * base]
            );
        }
        for (base, exponent) in (-40..40_i128).flat_map(|base| (0..127).map(move |exponent| (base, exponent)))
        {
            if let Some(exact) = base.checked_pow(exponent) {
                assert_eq!(rounded(base as f64, f64::from(exponent)), exact as f64, "{base} ^ {exponent}");
            }
        }
    }

    #[test]
    fn special_values_give_the_results_of_c() {
        let values = [0.0, 1.0, 0.5, 2.0, 1e300, f64::MAX, f64::INFINITY, f64::NAN];
        let signed = || values.into_iter().flat_map(|value| [value, -value]);
        for (base, exponent) in signed().flat_map(|base| signed().map(move |exponent| (base, exponent))) {
            if exponent.abs() != 0.5 {
                let (ours, theirs) = (rounded(base, exponent), approximate(base, exponent));
                assert_eq!(ours.to_bits(), theirs.to_bits(), "{base} ^ {exponent}");
            }
        }
    }
}
