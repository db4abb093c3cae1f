// Package unpackaged has the tests that need a program that neither Debian 12, conda-forge nor Go's
// module proxy provides. Only `make search` runs them.
package unpackaged
