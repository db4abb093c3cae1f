// Package kernel tests the Debian package on a real kernel in an emulator, through power failures and
// steps of the system clock. docs/development/kernel.md describes the method and its limits.
package kernel
