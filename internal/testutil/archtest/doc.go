// Package archtest enforces the project's architecture and conventions with tests: the order of the
// package groups, the packages that may use each dependency, size limits, fuzz coverage of
// decoders, and the consistency of the documentation with the source.
//
// It does not repeat the checks of gofmt, vet and staticcheck. If a rule is wrong, change it in the
// commit that needs the change, and explain why.
package archtest
