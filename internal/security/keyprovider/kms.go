package keyprovider

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	kmsv2 "k8s.io/kms/apis/v2"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

const (
	// UIDPrefix begins the UID of every request that a member sends to a KMS plugin.
	UIDPrefix = "holdfast-seal-"
	// DependsOnAnnotation is the annotation with which `holdfast kms` answers such requests. It lists
	// the clusters that the plugin's cluster needs in order to start.
	DependsOnAnnotation = "depends-on.kms.holdfast.dev"
)

const (
	maxKMSField    = 1 << 10  // the protocol's limit for a key ID and for a ciphertext
	maxKMSResponse = 64 << 10 // The protocol allows 32 KiB of annotations.

	hintPluginLog      = "check the plugin's log, and its connection and credentials to the service behind it"
	hintPluginProtocol = "use a plugin that implements Kubernetes KMS v2"
)

var (
	holdfastKeyID = regexp.MustCompile(`^holdfast-([0-9a-f]{16})-[0-9]+-[0-9a-f]+$`)
	domainName    = regexp.MustCompile(`^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)+[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.?$`)
)

// kmsPlugin is a client of a Kubernetes KMS v2 plugin.
type kmsPlugin struct{ socket string }

func parseKMS(text string) (*provider, error) {
	l, err := parseLocation(text, defaultTimeout)
	if err != nil {
		return nil, err
	}
	socket, ok := localPath(l.target)
	if !ok {
		return nil, invalid("write kms:/PATH or kms:unix:///PATH", "the plugin's socket is not an absolute path")
	}
	p := &provider{kind: seal.WrapKMS, id: keyID("kms:" + socket), name: "KMS plugin " + socket, timeout: l.timeout}
	if strings.HasPrefix(socket, "/@") { // Kubernetes writes an abstract socket as unix:///@NAME.
		socket = socket[1:]
	}
	p.backend = kmsPlugin{socket}
	return p, nil
}

// connect dials the socket itself, because gRPC reduces the cause of a failure to text.
func (k kmsPlugin) connect(ctx context.Context) (client kmsv2.KeyManagementServiceClient, disconnect func(), err error) {
	socket, err := new(net.Dialer).DialContext(ctx, "unix", k.socket)
	if errors.Is(err, fs.ErrPermission) {
		return nil, nil, unavailable("allow the user that runs Holdfast to write to the socket and to enter its directory", "cannot connect: %v", err)
	} else if err != nil {
		return nil, nil, unavailable("start the plugin, and check the path of its socket", "cannot connect: %v", err)
	}
	unused := make(chan net.Conn, 1)
	unused <- socket
	conn, err := grpc.NewClient("passthrough:///localhost",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxKMSResponse)),
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			select {
			case c := <-unused:
				return c, nil
			default:
				return nil, errors.New("the plugin closed the connection")
			}
		}))
	if err != nil {
		socket.Close()
		return nil, nil, unavailable(hintPluginLog, "cannot connect: %v", err)
	}
	return kmsv2.NewKeyManagementServiceClient(conn), func() { conn.Close(); socket.Close() }, nil
}

func kmsFailure(method string, err error) error {
	s, hint := status.Convert(err), hintPluginLog
	if s.Code() == codes.Unimplemented {
		hint = hintPluginProtocol
	}
	return unavailable(hint, "%s failed with code %s: %s", method, s.Code(), s.Message())
}

// checkedStatus checks the plugin's version, and returns a status with the ID of its current key.
//
// A plugin that reports bad health is still used. After any failed request, aws-encryption-provider
// reports that for all its keys, so the tests of a dead key would prevent the move to a working key.
func checkedStatus(ctx context.Context, client kmsv2.KeyManagementServiceClient) (*kmsv2.StatusResponse, error) {
	s, err := client.Status(ctx, &kmsv2.StatusRequest{})
	switch {
	case err != nil:
		return nil, kmsFailure("Status", err)
	case s.Version != "v2" && s.Version != "v2beta1":
		return nil, unavailable(hintPluginProtocol, "the plugin reports the unsupported version %q", s.Version)
	case s.KeyId == "" || len(s.KeyId) > maxKMSField:
		return nil, withHealth(s, unavailable(hintPluginProtocol, "the plugin reports a key ID of %d bytes", len(s.KeyId)))
	}
	return s, nil
}

// withHealth adds the plugin's own explanation to a failure.
func withHealth(s *kmsv2.StatusResponse, err error) error {
	if s.Healthz == "ok" {
		return err
	}
	return unavailable(hintPluginLog, "the plugin reports that it is unhealthy: %s; %v", s.Healthz, err)
}

// checkedEncrypt encrypts key, and applies the protocol's rules to the response.
func (k kmsPlugin) checkedEncrypt(ctx context.Context, key []byte) (*kmsv2.EncryptResponse, error) {
	client, disconnect, err := k.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer disconnect()
	s, err := checkedStatus(ctx, client)
	if err != nil {
		return nil, err
	}
	r, err := client.Encrypt(ctx, &kmsv2.EncryptRequest{Uid: UIDPrefix + rand.Text(), Plaintext: key})
	if err != nil {
		return nil, withHealth(s, kmsFailure("Encrypt", err))
	}
	if r.KeyId != s.KeyId { // The key may have been rotated between the two requests.
		if s, err = checkedStatus(ctx, client); err != nil {
			return nil, err
		} else if r.KeyId != s.KeyId {
			return nil, unavailable(hintPluginLog, "the plugin encrypted with the key %q, but reports the current key %q", r.KeyId, s.KeyId)
		}
	}
	if len(r.Ciphertext) == 0 || len(r.Ciphertext) > maxKMSField {
		return nil, unavailable(hintPluginProtocol, "the plugin returned a ciphertext of %d bytes", len(r.Ciphertext))
	}
	for name := range r.Annotations {
		if len(strings.TrimSuffix(name, ".")) > 253 || !domainName.MatchString(name) {
			return nil, unavailable(hintPluginProtocol, "the plugin returned the annotation %q, which is not a fully qualified domain name", name)
		}
	}
	return r, nil
}

func (k kmsPlugin) encrypt(ctx context.Context, key []byte) ([]byte, error) {
	r, err := k.checkedEncrypt(ctx, key)
	if err != nil {
		return nil, err
	}
	blob := wire.AppendBytes(wire.AppendBytes(nil, r.KeyId), r.Ciphertext)
	blob = binary.AppendUvarint(blob, uint64(len(r.Annotations)))
	for _, name := range slices.Sorted(maps.Keys(r.Annotations)) {
		blob = wire.AppendBytes(wire.AppendBytes(blob, name), r.Annotations[name])
	}
	return blob, nil
}

func parseKMSBlob(blob []byte) (*kmsv2.DecryptRequest, error) {
	r := wire.Reader{B: blob}
	request := &kmsv2.DecryptRequest{KeyId: r.Text(), Ciphertext: r.Bytes(), Annotations: map[string][]byte{}}
	for range r.Count(2) {
		name := r.Text()
		request.Annotations[name] = r.Bytes()
	}
	if !r.Done() || request.KeyId == "" || len(request.Ciphertext) == 0 {
		return nil, corrupt("the stored response of the plugin is malformed")
	}
	return request, nil
}

func (k kmsPlugin) decrypt(ctx context.Context, blob []byte) ([]byte, error) {
	request, err := parseKMSBlob(blob)
	if err != nil {
		return nil, err
	}
	client, disconnect, err := k.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer disconnect()
	request.Uid = UIDPrefix + rand.Text()
	r, err := client.Decrypt(ctx, request)
	switch s := status.Convert(err); s.Code() {
	case codes.OK:
		return r.Plaintext, nil
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted, codes.Aborted, codes.Unimplemented:
		return nil, kmsFailure("Decrypt", err)
	default: // The protocol defines no code for a wrong key, and most plugins return Unknown.
		return nil, refusal{
			hint: fmt.Sprintf("enable or restore the key %q at the provider and allow the plugin to use it, or open the directory with a recovery code", request.KeyId),
			text: fmt.Sprintf("it cannot decrypt with the key %q: %s", request.KeyId, s.Message()),
		}
	}
}

func (k kmsPlugin) current(ctx context.Context, blob []byte) (bool, error) {
	request, err := parseKMSBlob(blob)
	if err != nil {
		return false, err
	}
	client, disconnect, err := k.connect(ctx)
	if err != nil {
		return false, err
	}
	defer disconnect()
	s, err := checkedStatus(ctx, client)
	return s.GetKeyId() == request.KeyId, err
}

func (k kmsPlugin) dependencies(ctx context.Context) (Dependencies, error) {
	r, err := k.checkedEncrypt(ctx, seal.RandomKey())
	if err != nil {
		return Dependencies{}, err
	}
	clusters, err := parseClusters(r.KeyId, string(r.Annotations[DependsOnAnnotation]))
	return Dependencies{Clusters: clusters}, err
}

// parseClusters returns the cluster in a key ID of `holdfast kms`, followed by the clusters in its
// annotation. A malformed annotation is an error, because ignoring it could hide a cycle.
func parseClusters(keyID, annotation string) (clusters []uint64, err error) {
	if m := holdfastKeyID.FindStringSubmatch(keyID); m != nil {
		annotation = m[1] + "," + annotation
	}
	for text := range strings.FieldsFuncSeq(annotation, func(r rune) bool { return r == ',' || r == ' ' }) {
		id, err := strconv.ParseUint(text, 16, 64)
		if err != nil {
			return nil, unavailable(hintPluginLog, "the annotation %s is not a list of cluster IDs", DependsOnAnnotation)
		}
		if !slices.Contains(clusters, id) {
			clusters = append(clusters, id)
		}
	}
	return clusters, nil
}
