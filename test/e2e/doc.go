// Package e2e runs the binary as its users do: with real processes, files and clients. It has the
// tests that CI runs, with -short. The packages below it have the longer tests, one package for each
// lane of `make verify`, and package fixture has what they share.
package e2e
