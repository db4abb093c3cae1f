package admintypes

// PathRequest is the path at PublicHandler for requests with a token.
const PathRequest = "/v1/sign"

// MaxBody is the size limit of a JSON request body, in bytes.
const MaxBody = 1 << 20

// AdminPrefix is the path below which AdminHandler serves.
const AdminPrefix = "/holdfast/v1/"

// PathJoin is the path for joining at PublicHandler; PathStatus, below AdminPrefix, is the path of a member's status.
const (
	PathJoin   = "/v1/join"
	PathStatus = "status"
)

// PathGoOver is the path, below AdminPrefix, by which a member that nobody uses goes over to another cluster.
const PathGoOver = "join"

// Prefixes of the paths that KeyAPI serves.
const (
	KeyPrefix        = AdminPrefix + "kms/"
	EncryptionPrefix = AdminPrefix + "encryption/"
)

// HeaderCurrent is in the answer with a revocation list if the member has a leader, and no other cluster
// has taken over. Otherwise the member may not hear of new revocations.
const HeaderCurrent = "Holdfast-Current"

// QueryPresent asks for the list of the key that signs now, also at an address that is in certificates of the former one.
const QueryPresent = "present"

// PathRenew and PathTrust are the paths for renewals at PublicHandler.
const (
	PathRenew   = "/v1/renew"
	PathTrust   = "/v1/trust/"
	PathCheckIn = "/v1/check-in"
)

// PathOwnTrust is below AdminPrefix.
const PathOwnTrust = "trust"
