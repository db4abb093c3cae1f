package egress

import (
	"errors"
	"testing"
)

// The test calls the guard without a socket, so it sends nothing to any of these addresses.
func TestGuardBlocksTheMembersHostAndMetadata(t *testing.T) {
	t.Parallel()
	guard := Guard(Reachable)

	for _, host := range []string{"10.1.2.3", "192.168.1.1", "172.16.0.1", "198.51.100.7", "[fd12:3456::1]", "[2001:db8::1]", "[::ffff:10.1.2.3]"} {
		if err := guard(t.Context(), "tcp", host+":80", nil); err != nil {
			t.Errorf("%s: %v, want it to be allowed", host, err)
		}
	}

	for _, host := range []string{
		"", "127.0.0.1", "127.8.8.8", "0.0.0.0", "0.1.2.3", "[::]", "[::1]", "[::1%lo]", "[::ffff:127.0.0.1]", "[::127.0.0.1]",
		"169.254.169.254", "[::ffff:169.254.169.254]", "[fe80::1]", "[fe80::1%eth0]", "224.0.0.1", "[ff02::1]", "255.255.255.255",
		"100.100.100.200", "168.63.129.16", "[fd00:ec2::254]", "[fd00:ec2::254%eth0]", "[64:ff9b::7f00:1]", "[2002:7f00:1::]",
	} {
		if err := guard(t.Context(), "tcp", host+":80", nil); !errors.Is(err, ErrBlocked) {
			t.Errorf("%q: %v, want it to be blocked", host, err)
		}
	}
}
