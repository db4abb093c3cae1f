// Package cfsslport opens one listener for each CA that is served over the cfssl protocol.
package cfsslport
