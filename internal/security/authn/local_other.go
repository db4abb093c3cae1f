//go:build !linux

package authn

import (
	"fmt"
	"io/fs"
	"math"
	"net"
	"os"
)

func peerCredentialsSupported() error { return ErrNoPeerCredentials }

// PeerOf returns ErrNoPeerCredentials.
func PeerOf(net.Conn) (LocalPeer, error) { return LocalPeer{}, ErrNoPeerCredentials }

// ShortAddress returns path, or an error if path is too long for a socket address.
func ShortAddress(path string) (address string, dir *os.File, err error) {
	if len(path) > maxSocketAddress {
		return "", nil, fmt.Errorf("the path of the socket %s is too long", path)
	}
	return path, nil, nil
}

func ownerOf(fs.FileInfo) uint32 { return math.MaxUint32 }
