import { GetObjectCommand, HeadObjectCommand, PutObjectCommand, S3Client } from "@aws-sdk/client-s3";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";

const Bucket = process.env.S3_BUCKET;
const s3 = new S3Client({
  endpoint: process.env.S3_ENDPOINT,
  region: process.env.AWS_REGION,
  credentials: { accessKeyId: process.env.AWS_ACCESS_KEY_ID ?? "", secretAccessKey: process.env.AWS_SECRET_ACCESS_KEY ?? "" },
  forcePathStyle: true,
  // By default, a presigned URL contains the checksum of an empty body.
  requestChecksumCalculation: "WHEN_REQUIRED",
});

export async function createUpload(size: number): Promise<{ key: string; url: string }> {
  if (!Number.isInteger(size) || size < 1 || size > 2 ** 30) throw new RangeError("the size must be 1 byte to 1 GiB");
  const key = `uploads/${crypto.randomUUID()}`;
  return { key, url: await getSignedUrl(s3, new PutObjectCommand({ Bucket, Key: key, ContentLength: size }), { expiresIn: 600 }) };
}

export async function uploadedSize(key: string): Promise<number> {
  return (await s3.send(new HeadObjectCommand({ Bucket, Key: key }))).ContentLength ?? 0;
}

export function downloadUrl(key: string): Promise<string> {
  return getSignedUrl(s3, new GetObjectCommand({ Bucket, Key: key }), { expiresIn: 600 });
}
