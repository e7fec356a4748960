"""Tests which changes to a listing count as breaking."""

import unittest

from check_api import promises


def removed(released: str, current: str) -> set[str]:
    return promises("redlock-sim", released) - promises("redlock-sim", current)


class Comparison(unittest.TestCase):
    def test_items_can_be_added_but_not_removed(self) -> None:
        self.assertFalse(removed("pub fn a()", "pub fn a()\npub fn b()"))
        self.assertEqual(removed("pub fn a()\npub fn b()", "pub fn a()"), {"pub fn b()"})

    def test_traits_can_be_added_but_not_removed(self) -> None:
        self.assertEqual(removed("traits A: Clone Send", "traits A: Clone Copy"), {"impl Send for A"})

    def test_const_can_be_added_but_not_removed(self) -> None:
        self.assertFalse(removed("pub fn a()", "pub const fn a()"))
        self.assertTrue(removed("pub const fn a()", "pub fn a()"))

    def test_only_private_modules_can_be_renamed(self) -> None:
        self.assertFalse(removed("pub fn a(redlock_core::x::y::T)", "pub fn a(redlock_core::z::T)"))
        self.assertTrue(removed("pub fn a(redlock_core::x::T)", "pub fn a(redlock_core::x::U)"))
        self.assertTrue(removed("pub struct redlock_sim::x::T", "pub struct redlock_sim::y::T"))

    def test_grouped_type_must_stay_in_the_root(self) -> None:
        self.assertFalse(removed("pub fn a(redlock_sim::T)", "pub fn a(redlock_sim::error::T)"))
        self.assertTrue(removed("pub struct redlock_sim::T", "pub struct redlock_sim::error::T"))
        self.assertTrue(removed("pub use redlock_sim::error::T", "pub use redlock_sim::T"))

    def test_manual_impl_can_become_derived(self) -> None:
        manual = "impl core::clone::Clone for A\npub fn A::clone(&self) -> Self\ntraits A: Clone"
        self.assertFalse(removed(manual, "traits A: Clone"))
        self.assertEqual(removed(manual, "traits A: Send"), {"impl Clone for A"})

    def test_trait_impl_can_drop_an_override(self) -> None:
        released = "impl A\npub fn A::own()\nimpl T for A\npub fn A::provided()\npub fn free()"
        self.assertEqual(removed(released, "impl A\nimpl T for A"), {"pub fn A::own()", "pub fn free()"})
