package etcdapi

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

func TestStreamErrorHasFieldsOfBothGateways(t *testing.T) {
	t.Parallel()
	w, ctx := httptest.NewRecorder(), runtime.NewServerMetadataContext(t.Context(), runtime.ServerMetadata{})
	runtime.ForwardResponseStream(ctx, runtime.NewServeMux(), streamErrorMarshaler{&runtime.JSONPb{}}, w, httptest.NewRequest(http.MethodPost, "/", nil),
		func() (proto.Message, error) { return nil, status.Error(codes.Unavailable, "stopped") })
	const want = `{"error":{"code":14,"message":"stopped","grpc_code":14,"http_code":503}}`
	if got := strings.TrimSpace(w.Body.String()); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
