// Package membercert loads and renews the certificates of a member of `holdfast server`, keeps its
// root keys, and runs the periodic tasks of the CAs.
package membercert
