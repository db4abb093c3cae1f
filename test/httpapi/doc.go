// Package httpapi records the responses of every admin route, for each role and in each mode, and
// compares them with the golden files in testdata. The requests are literal text, so a change to
// the route table or to a wire type cannot change them. After an intended change, run
// `make record-api`.
//
// The package also generates the OpenAPI document and the route reference from the table, for
// `make docs`. The reference takes its examples from the recording.
//
// Each line of a script in testdata is one request, which every caller sends in turn:
//
//	METHOD PATH [BODY] [| OPTION]...
//
// A relative path is below /holdfast/v1/. $NAME is a variable in a path, a body or a header.
// The options are:
//
//	save NAME FIELD    sets a variable to a field or header of a successful response
//	header NAME VALUE  adds a request header
//	await TEXT         first repeats the request while it succeeds without TEXT in its response
//	omit FIELD...      leaves out fields that depend on timing or on the host
//	skip CALLER        leaves out a caller that would race with the previous caller
//	once               sends the request only as the first caller, and sends no invalid variants
//
// The first request for a path is followed by two invalid variants: a body with an unknown field,
// and the method DELETE.
package httpapi
