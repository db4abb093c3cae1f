package admintypes

// MaxBody is the size limit of a JSON request body, in bytes.
const MaxBody = 1 << 20

// AdminPrefix is the prefix of the admin API's paths.
const AdminPrefix = "/holdfast/v1/"

// ConsulPrefix replaces /v1/ in the paths of Consul's HTTP API on the client port of `holdfast
// server`. It gives a client context access to the catalog and the KV store.
const ConsulPrefix = AdminPrefix + "consul/"

// HeaderCurrent is set on a CRL response if the member has a leader and its cluster has not been
// replaced in a failover. If the header is absent, the CRL may be missing recent revocations.
const HeaderCurrent = "Holdfast-Current"

// QueryPresent requests the CRL of the current signing key, even at a URL that appears in
// certificates issued by the previous key.
const QueryPresent = "present"
