// Package faults kills, pauses and replaces the members of running clusters.
package faults
