// Package member defines what the parts of a member are built from: its environment, its lifetime,
// the contents of its data directory and its open components.
//
// A new member is never created in a directory that contains data. A disk error stops the member
// and is not retried. Package layout declares the files of the directory.
package member
