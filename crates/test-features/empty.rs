//! Cargo derives the features of each dependency from the packages that a command selects, and compiles a crate
//! again for each set of features. `make test CRATE=NAME` selects this package beside that crate, and so reuses
//! what `make test` has compiled. `scripts/check/features` reports a feature that the manifest lacks.
