#: needs minio
# MinIO stands in for AWS.
aws_names
mkdir "$WORK/certs"
cp "$WORK/aws/s3.example.pem" "$WORK/certs/public.crt"
cp "$WORK/aws/s3.example.key" "$WORK/certs/private.key"
export AWS_ACCESS_KEY_ID=tidewater AWS_SECRET_ACCESS_KEY=tidewater
MINIO_ROOT_USER=tidewater MINIO_ROOT_PASSWORD=tidewater MINIO_SITE_REGION=eu-west-1 MINIO_BROWSER=off MINIO_UPDATE=off \
  MINIO_KMS_SECRET_KEY=alias/tidewater:$(openssl rand -base64 32) \
  background minio minio server --address :443 --certs-dir "$WORK/certs" "$WORK/minio"
eventually mc alias set store https://s3.example tidewater tidewater
eventually mc mb store/logs
private /mnt
mkdir /mnt/nfs
# tiers: the broker that the page has started brings records to its bucket. Then it makes room for the next.
tiers() {
  tidewater topic create orders --tiered -c tidewater.iceberg.mode=key_value
  fill orders 10
  tidewater verify orders
  stop "$server"
  rm -r /var/lib/tidewater
}

#: after sse=kms
tiers
mc rb --force store/logs

#: after file:///mnt/nfs
tiers
