package agentapi

import (
	"context"
	"encoding/binary"
	"errors"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// headerAnnounce asks a server not to start a batch whose results are large, but to announce their
// size. A client agent has no state to measure, and cannot repeat a write after a wait for memory.
// A server that ignores the header applies the batch.
const headerAnnounce = "Holdfast-Announce"

// announcement is the error of a batch that was not started because of headerAnnounce.
type announcement struct{ bytes int64 }

func (announcement) Error() string { return "the agent must first reserve memory for the results" }

// Announced reports whether err only tells an agent the size of a batch's results. The agent sends
// the batch again, so the call has not failed.
func Announced(err error) bool {
	_, ok := errors.AsType[announcement](err)
	return ok
}

// announcing returns a context in which a batch with large results fails with an announcement. The
// size omits the results that the caller may not read.
func announcing(ctx context.Context) context.Context {
	reserve := core.ReservationOf(ctx)
	return core.WithReservation(ctx, func(size catalog.ResultSize) error {
		if size.Readable > budget.SmallBytes {
			return announcement{size.Readable}
		}
		if reserve == nil {
			return nil
		}
		return reserve(size)
	})
}

// decodeAnnouncement decodes the body of an answerLarge response into the error of the call.
func decodeAnnouncement(body []byte) error {
	bytes, n := binary.Uvarint(body)
	if n <= 0 || n != len(body) {
		return ErrBadAnswer
	}
	return announcement{int64(min(bytes, catalog.MaxResultBytes))}
}

// invokeReserving is like invoke for a batch of operations. If the server announces large results,
// it calls the Reservation of ctx and sends the batch again.
func (c *Client) invokeReserving(ctx context.Context, q rpcRequest) ([]byte, error) {
	reserve := core.ReservationOf(ctx)
	q.announce = reserve != nil
	body, err := c.invoke(ctx, q)
	large, ok := errors.AsType[announcement](err)
	if !ok {
		return body, err
	}

	if err := reserve(catalog.ResultSize{Readable: large.bytes}); err != nil {
		return nil, err
	}
	q.announce = false
	return c.invoke(ctx, q)
}
