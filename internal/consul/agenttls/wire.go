package agenttls

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"net"
	"strings"
	"unicode"

	"holdfast.dev/holdfast/internal/base/fault"
)

// request is the body of an enrollment call. The TLS handshake identifies the caller's key.
type request struct {
	Node     string `json:"node"`
	NodeID   string `json:"nodeID"`
	Issuer   []byte `json:"issuer,omitempty"` // set only by a server
	Token    string `json:"token,omitempty"`
	Proof    []byte `json:"proof,omitempty"` // see gossipProof
	Names    Names  `json:"names"`
	Renew    bool   `json:"renew,omitempty"`
	SignedBy []byte `json:"signedBy,omitempty"` // the issuer of the caller's certificate
	KeyID    int64  `json:"keyID,omitempty"`    // the gossip key that the caller has
	Verified bool   `json:"verified,omitempty"` // the caller has verified this server
	Report   report `json:"report"`
}

// answer is the response to an enrollment call.
type answer struct {
	Approved    bool    `json:"approved,omitempty"`
	Revoked     bool    `json:"revoked,omitempty"` // the caller must replace its key
	Failed      bool    `json:"failed,omitempty"`  // the caller should ask another server
	Reason      string  `json:"reason,omitempty"`  // why the caller did not get what it needs
	Cluster     cluster `json:"cluster"`           // only Stage is set unless Approved is
	Certificate []byte  `json:"certificate,omitempty"`
	GossipKey   []byte  `json:"gossipKey,omitempty"`
}

// decode reads one JSON value. The connection limits its size.
func decode(r io.Reader, into any) error { return json.NewDecoder(r).Decode(into) }

const maxText = 255

// printable reports whether text is short and safe to show on an operator's terminal.
func printable(text string) bool {
	return len(text) <= maxText && !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

var errBadRequest = fault.New(fault.Invalid, "malformed enrollment request")

func (r *request) check() error {
	err := r.Names.Check()
	if r.Node == "" || !printable(r.Node) || !printable(r.Report.View) || !printable(r.Report.Waiting) {
		err = errors.New("the node name and the report must be printable and at most 255 bytes long")
	}
	if err == nil && r.Issuer != nil {
		_, err = parseIssuer(r.Issuer)
	}
	if err != nil {
		return errBadRequest.WithHint("%v", err)
	}
	return nil
}

// gossipProof shows that the holder of the key with the given digest knows a gossip key. It is
// useless to anyone who lacks that private key.
func gossipProof(gossipKey []byte, digest, node string) []byte {
	mac := hmac.New(sha256.New, gossipKey)
	mac.Write([]byte("holdfast agent enrollment\x00" + digest + "\x00" + node))
	return mac.Sum(nil)
}

// exchange sends a request and reads the answer. It closes c.
func exchange(ctx context.Context, c net.Conn, r request) (a answer, err error) {
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if err := json.NewEncoder(c).Encode(r); err != nil {
		return a, err
	}
	if err := decode(c, &a); err != nil {
		return answer{}, err
	}
	return a, nil
}

// explain returns the text of an error together with its hint.
func explain(err error) string {
	var f *fault.Error
	if errors.As(err, &f) && f.Hint != "" {
		return err.Error() + ": " + f.Hint
	}
	return err.Error()
}
