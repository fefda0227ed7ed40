/** The code or name of the error that `work` must end with. */
export async function failure(work: () => unknown): Promise<string> {
  try {
    await work();
  } catch (error) {
    const { code, name } = Object(error);
    return typeof code === "string" ? code : name;
  }
  throw new Error(`no error: ${work}`);
}
