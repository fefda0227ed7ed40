export const load = ({ url }) => ({ guest: url.searchParams.get("guest") });

export const actions = {
  async default({ request }) {
    const fields = await request.formData();
    return { signed: fields.get("name") };
  },
};
