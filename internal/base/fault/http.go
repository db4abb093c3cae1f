package fault

// HTTPStatus returns the HTTP status code for a fault of kind k. An API whose protocol requires
// another status for some kind overrides that kind itself.
//
// There is no reverse mapping, because several kinds share a status. Holdfast's own APIs send the
// kind in the response body. The codes are plain numbers so that this package does not import
// net/http.
func (k Kind) HTTPStatus() int {
	switch k {
	case Invalid, OutOfRange:
		return 400 // Bad Request
	case Unauthenticated:
		return 401 // Unauthorized
	case Denied:
		return 403 // Forbidden
	case NotFound:
		return 404 // Not Found
	case Conflict:
		return 409 // Conflict
	case Exhausted:
		return 429 // Too Many Requests
	case Unsupported:
		return 501 // Not Implemented
	case Unavailable:
		return 503 // Service Unavailable
	default: // Internal, Corrupt, and kinds that only a later release knows
		return 500 // Internal Server Error
	}
}
