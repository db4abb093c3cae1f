// Package admintypes defines the request and response bodies and the error format of
// Holdfast's administration API.
//
// The handlers in server/adminapi and the client in api/adminclient share these definitions.
// Members and clients of different releases talk to each other, so paths and JSON names must not
// change.
//
// Types that the certificate authority itself accepts or returns belong in api/pkitypes.
package admintypes
