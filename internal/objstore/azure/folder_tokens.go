package azure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/sas"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/service"

	"tidewater/internal/objstore"
)

// clockSkew is how far Azure's clock may be behind ours, by Microsoft's advice for a SAS.
const clockSkew = 15 * time.Minute

// openFolderTokens uses an identity of Microsoft Entra ID, also if the bucket has a key. In an
// account without a hierarchical namespace, Microsoft promises a SAS for a folder only for user
// delegation ("Prefix-scoped access for User Delegation SAS", April 2026).
func openFolderTokens(cfg objstore.Config, web *http.Client) (objstore.FolderTokens, error) {
	if cfg.NoOwnTokens || !strings.HasPrefix(cfg.Endpoint, "https://") {
		return nil, fmt.Errorf("%s is not Azure over HTTPS, so it has no user delegation keys", cfg.Endpoint)
	}
	identity, err := azidentity.NewDefaultAzureCredential(nil)
	if err != nil {
		return nil, fmt.Errorf("find an identity; check the AZURE_… variables: %w", err)
	}
	return folderTokens(cfg, web, hintingCredential{identity})
}

func folderTokens(cfg objstore.Config, web *http.Client, identity azcore.TokenCredential) (objstore.FolderTokens, error) {
	account, err := service.NewClient(cfg.Endpoint, identity, &service.ClientOptions{ClientOptions: azcore.ClientOptions{
		Transport: validatingTransport{web},
		Retry:     policy.RetryOptions{MaxRetries: -1}, // engines retry
		Telemetry: policy.TelemetryOptions{ApplicationID: objstore.UserAgent},
	}})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, folder string, expires time.Time) (string, error) {
		if strings.Trim(folder, "/") == "" {
			return "", errors.New("a token without a folder would open the whole container")
		}
		start, expires := time.Now().Add(-clockSkew).UTC(), expires.UTC()
		life := service.KeyInfo{Start: new(start.Format(sas.TimeFormat)), Expiry: new(expires.Format(sas.TimeFormat))}
		key, err := account.GetUserDelegationCredential(ctx, life, nil)
		if err != nil {
			return "", classify(err)
		}
		// Readers of a table know the names of its files, so the token lists nothing.
		token, err := sas.BlobSignatureValues{Protocol: sas.ProtocolHTTPS, StartTime: start, ExpiryTime: expires,
			Permissions: (&sas.BlobPermissions{Read: true}).String(), ContainerName: cfg.Bucket, Directory: folder}.SignWithUserDelegation(key)
		return token.Encode(), err
	}, nil
}
