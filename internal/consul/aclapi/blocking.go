package aclapi

import (
	"net/http"
	"net/url"
)

// MaxRequestBody is the size limit for the body of a Request, in bytes.
const MaxRequestBody = 1 << 20

// Blocks reports whether r may be a blocking query, which counts toward the limits for such queries.
func (r *Request) Blocks() bool {
	query, _ := url.ParseQuery(r.Query) // Serve rejects an invalid query
	index := query.Get("index")
	return r.Method == http.MethodGet && index != "" && index != "0"
}
