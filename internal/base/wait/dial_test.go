package wait

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

type numberedConn struct {
	net.Conn
	number int
	open   bool
}

func (c *numberedConn) Close() error { c.open = false; return nil }

func TestADeadAddressDelaysADialOnlyBriefly(t *testing.T) {
	refused := errors.New("refused")
	for _, c := range []struct {
		addresses []string
		want      int
		err       error
		after     time.Duration
	}{
		{[]string{"up", "up"}, 0, nil, 0},
		{[]string{"refuses", "up"}, 1, nil, 0},
		{[]string{"dead", "dead", "up"}, 2, nil, 2 * dialStagger},
		{[]string{"slow", "dead"}, 0, nil, time.Second},
		{[]string{"slow", "up"}, 1, nil, dialStagger},
		{[]string{"refuses", "refuses"}, -1, refused, 0},
		{[]string{"dead", "refuses"}, -1, context.DeadlineExceeded, time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			conns, start := make([]numberedConn, len(c.addresses)), time.Now()
			got, err := firstConn(ctx, len(conns), func(ctx context.Context, i int) (net.Conn, error) {
				switch c.addresses[i] {
				case "refuses":
					return nil, refused
				case "dead":
					<-ctx.Done()
					return nil, ctx.Err()
				case "slow": // connects even if it is canceled
					For(ctx, time.Second)
				}
				conns[i] = numberedConn{number: i, open: true}
				return &conns[i], nil
			})
			if !errors.Is(err, c.err) || time.Since(start) != c.after || err == nil && got.(*numberedConn).number != c.want {
				t.Errorf("got %v, %v after %v, want %+v", got, err, time.Since(start), c)
			}
			for i, conn := range conns {
				if conn.open != (i == c.want) {
					t.Errorf("%v: connection %d has open=%v", c.addresses, i, conn.open)
				}
			}
		})
	}
}

func TestAllowLookupsCoversTheSlowestAddress(t *testing.T) {
	addresses := []string{"10.0.0.1:2378", "[fd00::1]:2378", "db1:2378", "10.0.0.2:2378"}
	for n, want := range []time.Duration{time.Second, time.Second, time.Second, lookupTimeout, lookupTimeout} {
		if got := AllowLookups(addresses[:n], time.Second); got != want {
			t.Errorf("%v: got %v, want %v", addresses[:n], got, want)
		}
	}
}
