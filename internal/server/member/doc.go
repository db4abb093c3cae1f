// Package member holds what all parts of a member share: its environment, its lifetime, the
// contents of its data directory and its open components.
//
// A new member is never created in a directory that contains data. A disk error stops the member
// and is not retried. The encrypted files in DATA-DIR/pki are listed in docs/formats/pki.md.
package member
