package kmsapi

import (
	"context"
	"fmt"
	"log/slog"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	kms "k8s.io/kms/apis/v2"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/keyprovider"
)

// Backend is the cluster client to which the plugin forwards requests.
type Backend interface {
	Status(ctx context.Context) (pkitypes.KeyStatus, error)
	Encrypt(ctx context.Context, plain []byte) (pkitypes.Sealed, error)
	Decrypt(ctx context.Context, sealed pkitypes.Sealed) ([]byte, error)
}

// NewPlugin returns a stateless gRPC server that implements the Kubernetes KMS v2 API on top of b.
func NewPlugin(b Backend, log *slog.Logger) *grpc.Server {
	s := grpc.NewServer(grpc.MaxRecvMsgSize(maxMessage), grpc.MaxConcurrentStreams(1000))
	kms.RegisterKeyManagementServiceServer(s, &plugin{backend: b, log: log})
	return s
}

type plugin struct {
	kms.UnsafeKeyManagementServiceServer
	backend Backend
	log     *slog.Logger
}

// maxMessage is much larger than any message that the protocol allows.
const maxMessage = 64 << 10

// protocolVersion is the version string that KMS v2 requires.
const protocolVersion = "v2"

// Status returns the current key ID, or an error if the cluster is unreachable.
func (p *plugin) Status(ctx context.Context, _ *kms.StatusRequest) (*kms.StatusResponse, error) {
	s, err := p.backend.Status(ctx)
	if err != nil {
		return nil, p.toStatus("status", "", err)
	}
	return &kms.StatusResponse{Version: protocolVersion, Healthz: "ok", KeyId: s.KeyID}, nil
}

// Encrypt encrypts with the current key.
func (p *plugin) Encrypt(ctx context.Context, r *kms.EncryptRequest) (*kms.EncryptResponse, error) {
	sealed, err := p.backend.Encrypt(ctx, r.GetPlaintext())
	if err != nil {
		return nil, p.toStatus("encrypt", r.GetUid(), err)
	}
	answer := &kms.EncryptResponse{Ciphertext: sealed.Ciphertext, KeyId: sealed.KeyID}
	// kube-apiserver would store the annotation in its objects, and earlier plugins reject it.
	if len(sealed.DependsOn) > 0 && strings.HasPrefix(r.GetUid(), keyprovider.UIDPrefix) {
		answer.Annotations = map[string][]byte{keyprovider.DependsOnAnnotation: []byte(strings.Join(sealed.DependsOn, ","))}
	}
	return answer, nil
}

// Decrypt decrypts with any key that is not disabled.
func (p *plugin) Decrypt(ctx context.Context, r *kms.DecryptRequest) (*kms.DecryptResponse, error) {
	for name := range r.GetAnnotations() {
		if name != keyprovider.DependsOnAnnotation {
			return nil, p.toStatus("decrypt", r.GetUid(), pkitypes.ErrCiphertext.WithHint("unexpected annotations in the request: Holdfast sets only %s", keyprovider.DependsOnAnnotation))
		}
	}
	plain, err := p.backend.Decrypt(ctx, pkitypes.Sealed{KeyID: r.GetKeyId(), Ciphertext: r.GetCiphertext()})
	if err != nil {
		return nil, p.toStatus("decrypt", r.GetUid(), err)
	}
	return &kms.DecryptResponse{Plaintext: plain}, nil
}

// toStatus logs an error with the UID of the Kubernetes request, and converts it to a gRPC status.
func (p *plugin) toStatus(what, uid string, err error) error {
	f := fault.From(err)
	p.log.Warn("KMS request from the API server failed", "request", what, "uid", uid, "error", err)
	text := err.Error()
	if f.Hint != "" {
		text = fmt.Sprintf("%s (%s)", text, f.Hint)
	}
	return status.Error(codeOf(f.Kind), text)
}

func codeOf(k fault.Kind) codes.Code {
	switch k {
	case fault.Invalid, fault.OutOfRange:
		return codes.InvalidArgument
	case fault.NotFound:
		return codes.NotFound
	case fault.Conflict:
		return codes.FailedPrecondition
	case fault.Denied:
		return codes.PermissionDenied
	case fault.Unauthenticated:
		return codes.Unauthenticated
	case fault.Exhausted:
		return codes.ResourceExhausted
	case fault.Unavailable:
		return codes.Unavailable
	case fault.Unsupported:
		return codes.Unimplemented
	case fault.Internal, fault.Corrupt:
	}
	return codes.Internal
}
