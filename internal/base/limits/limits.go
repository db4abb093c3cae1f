// Package limits holds the sizes that must fit each other although different rooms keep them: a request that one member
// accepts goes into its log, over the links to all others, into their logs, and later into a snapshot as a row. Each of
// these must take what the one before gives out, whatever limit the members were started with. So they are all derived
// here, from one value.
package limits

// SealedFrame is the largest payload of one frame of a sealed stream, which the log is: the one value. It is part of the
// format.
const SealedFrame = 256 << 20

// room is more than a request grows by on its way: the caller's name, the frame around it, the other fields of a row.
const room = 1 << 20

const (
	// MaxRequest is the largest request that a member may be told to accept from clients.
	MaxRequest = 250 << 20
	// Entry is the largest entry of the log: one request of MaxRequest, or a batch of smaller ones.
	Entry = MaxRequest + room
	// Frame is the largest frame of the peer protocol: an entry, in a message that may follow some small ones.
	Frame = Entry + 2*room
	// SnapshotFrame is the largest frame of a state's stream: a row whose value came in one request, after small ones.
	SnapshotFrame = MaxRequest + room

	// FirstMaxRequest is MaxRequest for members that do not know state.LargeRequestLevel: they take no larger entry and no
	// larger row.
	FirstMaxRequest = 63 << 20
)

// DefaultQuota is the logical size of the store above which a member raises the alarm for it, where nobody has set another. Whoever
// fills a store tells that it is above.
const DefaultQuota = 2 << 30

const _ = uint(SealedFrame - Entry - room) // does not compile if an entry has no room in a frame of the log

// Queue returns how many bytes of requests may wait for the log when the largest has request bytes: several of them.
func Queue(request int64) int64 { return max(64<<20, 4*request) }

// Message returns the largest gRPC message of a client when the largest request has request bytes; etcd's rule.
func Message(request int) int { return request + 512<<10 }

// The settings of gRPC that a member shares with the empty server that it is measured against.
const (
	// CallWorkers is how many goroutines wait for calls; further calls get new ones. To grow a new one's stack is a tenth of a request.
	CallWorkers = 256
	// WriteBuffer is how much of a connection's answers leaves with one system call. A connection has the buffer only while it writes.
	WriteBuffer = 64 << 10
	// The windows of HTTP/2 are fixed, because gRPC otherwise measures the line with a ping after nearly every request. It widens that of a
	// stream for a larger message, and that of the connection takes no memory.
	StreamWindow     = 64 << 10
	ConnectionWindow = 16 << 20
)
