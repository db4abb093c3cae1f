// Package cfsslport opens one listener for each CA that is served over the cfssl protocol. Each
// listener presents a certificate from its own CA, and keeps the key only in memory.
package cfsslport
