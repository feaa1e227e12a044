package azure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/container"

	"tidewater/internal/objstore"
)

func connect(cfg objstore.Config, web *http.Client) (objstore.Client, error) {
	c, err := logIn(cfg, &container.ClientOptions{ClientOptions: azcore.ClientOptions{
		Transport: validatingTransport{web},
		Retry:     policy.RetryOptions{MaxRetries: -1}, // objstore retries
		Telemetry: policy.TelemetryOptions{ApplicationID: objstore.UserAgent},

		PerCallPolicies: []policy.Policy{startFromPolicy{}},
	}})
	return client{c}, err
}

// logIn returns a client with the first credentials that it finds: those of cfg, a key or SAS token
// in the environment, or an identity of Microsoft Entra ID.
func logIn(cfg objstore.Config, options *container.ClientOptions) (*container.Client, error) {
	address := cfg.Endpoint + "/" + cfg.Bucket
	secret := cmp.Or(cfg.SecretKey, os.Getenv("AZURE_STORAGE_KEY"))
	if secret == "" && !cfg.NoOwnTokens {
		secret = os.Getenv("AZURE_STORAGE_SAS_TOKEN")
	}
	switch {
	case objstore.IsSAS(secret):
		return container.NewClientWithNoCredential(address+"?"+strings.TrimPrefix(secret, "?"), options)
	case secret != "":
		key, err := container.NewSharedKeyCredential(cfg.Account(), secret)
		if err != nil {
			return nil, errors.New("the secret is neither an account key in base64 nor a SAS token; copy it again from the storage account")
		}
		return container.NewClientWithSharedKeyCredential(address, key, options)
	case cfg.NoOwnTokens || !strings.HasPrefix(cfg.Endpoint, "https://"):
		return nil, fmt.Errorf("%s gets no token of this machine's identity, because it is not Azure over HTTPS; set AZURE_STORAGE_KEY", cfg.Endpoint)
	}
	identity, err := azidentity.NewDefaultAzureCredential(nil)
	if err != nil {
		return nil, fmt.Errorf("find an identity; check the AZURE_… variables: %w", err)
	}
	return container.NewClient(address, hintingCredential{identity}, options)
}

// hintingCredential says what to do if there is no token. The library renews tokens before they
// expire.
type hintingCredential struct{ azcore.TokenCredential }

// GetToken implements azcore.TokenCredential.
func (e hintingCredential) GetToken(ctx context.Context, options policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := e.TokenCredential.GetToken(ctx, options)
	if err != nil {
		// Not wrapped: a status of the token service says nothing about an object.
		err = fmt.Errorf("failed to get credentials; check the managed identity or the AZURE_… variables: %v", err)
	}
	return token, err
}

// validatingTransport passes on only the replies of Azure itself. A proxy's empty 200 would read as
// an empty object, or as a successful write.
type validatingTransport struct{ web *http.Client }

// Do implements policy.Transporter.
func (a validatingTransport) Do(r *http.Request) (*http.Response, error) {
	resp, err := a.web.Do(r)
	if err == nil && resp.Header.Get("X-Ms-Request-Id") == "" {
		resp.Body.Close()
		return nil, fmt.Errorf("the answer with status %d is not that of Azure Blob Storage; check endpoint and proxy", resp.StatusCode)
	}
	return resp, err
}
