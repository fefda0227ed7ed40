import os
import uuid

import boto3
from botocore.config import Config

BUCKET = os.environ["S3_BUCKET"]
s3 = boto3.client(
    "s3",
    endpoint_url=os.environ["S3_ENDPOINT"],
    region_name=os.environ["AWS_REGION"],
    aws_access_key_id=os.environ["AWS_ACCESS_KEY_ID"],
    aws_secret_access_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    config=Config(signature_version="s3v4", s3={"addressing_style": "path"}),
)


def create_upload(size: int) -> dict[str, str]:
    if not 1 <= size <= 2**30:
        raise ValueError("the size must be 1 byte to 1 GiB")
    key = f"uploads/{uuid.uuid4()}"
    url = s3.generate_presigned_url("put_object", {"Bucket": BUCKET, "Key": key, "ContentLength": size}, ExpiresIn=600)
    return {"key": key, "url": url}


def uploaded_size(key: str) -> int:
    return int(s3.head_object(Bucket=BUCKET, Key=key)["ContentLength"])


def download_url(key: str) -> str:
    return str(s3.generate_presigned_url("get_object", {"Bucket": BUCKET, "Key": key}, ExpiresIn=600))
