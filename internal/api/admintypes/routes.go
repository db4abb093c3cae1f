package admintypes

// PathRequest is the PublicHandler path for token-based certificate requests.
const PathRequest = "/v1/sign"

// MaxBody is the size limit of a JSON request body, in bytes.
const MaxBody = 1 << 20

// AdminPrefix is the prefix of all AdminHandler paths.
const AdminPrefix = "/holdfast/v1/"

// PathJoin is the PublicHandler path for joining a cluster. PathStatus is the path of a member's
// status, relative to AdminPrefix.
const (
	PathJoin   = "/v1/join"
	PathStatus = "status"
)

// PathJoinCluster is the path, relative to AdminPrefix, that moves an unused member to another
// cluster.
const PathJoinCluster = "join"

// Prefixes of the paths that KeyAPI serves.
const (
	KeyPrefix        = AdminPrefix + "kms/"
	EncryptionPrefix = AdminPrefix + "encryption/"
)

// ConsulPrefix replaces /v1/ in the paths of Consul's HTTP API on the client port of `holdfast
// server`. It gives a client context access to the catalog and the KV store.
const ConsulPrefix = AdminPrefix + "consul/"

// HeaderCurrent is set on a CRL response if the member has a leader and its cluster has not been
// replaced in a failover. If the header is absent, the CRL may be missing recent revocations.
const HeaderCurrent = "Holdfast-Current"

// QueryPresent requests the CRL of the current signing key, even at a URL that appears in
// certificates issued by the previous key.
const QueryPresent = "present"

// PathRenew and PathTrust are the PublicHandler paths used for renewals.
const (
	PathRenew   = "/v1/renew"
	PathTrust   = "/v1/trust/"
	PathCheckIn = "/v1/check-in"
)

// PathOwnTrust is the path, relative to AdminPrefix, of the trust bundle for the caller's
// certificate.
const PathOwnTrust = "trust"
