// Package admintypes defines the routes, request and response bodies, and error format of
// Holdfast's administration API.
//
// The handlers in server/adminapi and the client in api/adminclient share these definitions.
// Members and clients of different releases talk to each other, so paths and JSON names must not
// change.
//
// Types that the certificate authority itself accepts or returns belong in api/pkitypes. A body
// that contains a type from a higher layer is defined next to that type or its handler.
package admintypes
