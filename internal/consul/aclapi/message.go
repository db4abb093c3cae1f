package aclapi

// Request is a request to an endpoint below /v1/acl/. A client agent forwards it to a server
// unchanged. It never contains the caller's token, which is part of the principal.
type Request struct {
	Method string
	Path   string // the escaped path after /v1/acl/
	Query  string // the encoded query, without the parameter token
	Body   []byte
}

// Response is the response to a Request. Errors that are specific to an endpoint, such as a missing
// policy, are also responses.
type Response struct {
	Status int
	Header map[string]string // the content type and the query metadata
	Body   []byte
}
