// Package limits defines size limits that are enforced by different packages but must be consistent
// with each other. A request that one member accepts is written to its log, sent to every peer,
// written to their logs, and later included in a snapshot as a row. Each stage must accept whatever
// the previous stage produces, regardless of how the members are configured, so all limits are
// derived here from one value.
package limits

// SealedFrame is the maximum payload of one frame in an encrypted stream, such as the log. It is
// part of the file format, and the other limits must fit within it.
const SealedFrame = 256 << 20

// overhead is an upper bound on the overhead added to a request at each stage, such as the caller's
// name, the framing, and the other fields of a row.
const overhead = 1 << 20

const (
	// MaxRequest is the highest value to which a member's request size limit can be set.
	MaxRequest = 250 << 20
	// Entry is the maximum size of a log entry: one request of size MaxRequest, or a batch of
	// smaller requests.
	Entry = MaxRequest + overhead
	// Frame is the maximum size of a peer protocol frame: a message with one entry, possibly
	// preceded by small messages.
	Frame = Entry + 2*overhead
	// SnapshotFrame is the maximum size of a frame in a snapshot stream: a row whose value came
	// from one request, possibly preceded by small rows.
	SnapshotFrame = MaxRequest + overhead

	// FirstMaxRequest replaces MaxRequest for members that predate state.LargeRequestLevel, which
	// reject larger entries and rows.
	FirstMaxRequest = 63 << 20
)

// DefaultQuota is the default logical size of the store above which a member raises the NOSPACE
// alarm. An import also uses it to warn that the data is near or above the quota.
const DefaultQuota = 2 << 30

const _ = uint(SealedFrame - Entry - overhead) // fails to compile if an entry does not fit in a log frame

// Queue returns the maximum total size, in bytes, of the requests queued for the log, given the
// maximum request size. The queue always has capacity for several maximum-size requests.
func Queue(request int64) int64 { return max(64<<20, 4*request) }

// Message returns the maximum size of a client's gRPC message, given the maximum request size. It
// uses the same formula as etcd.
func Message(request int) int { return request + 512<<10 }

// gRPC settings shared by a member and the no-op server that benchmarks use as a baseline.
const (
	// CallWorkers is the number of pooled goroutines that serve calls; additional calls get new
	// goroutines. Growing the stack of a new goroutine accounts for a tenth of the cost of a
	// request.
	CallWorkers = 256
	// WriteBuffer is the amount of response data that a connection sends per system call. A
	// connection holds the buffer only while it is writing.
	WriteBuffer = 64 << 10
	// The HTTP/2 flow control windows are fixed, because otherwise gRPC estimates the bandwidth
	// with a ping after nearly every request. gRPC enlarges the stream window for a larger message,
	// and the connection window uses no memory.
	StreamWindow     = 64 << 10
	ConnectionWindow = 16 << 20
)
