<script>
  const { data, form } = $props();
</script>

<h1>Welcome, {data.guest}</h1>
<form method="POST"><input name="name" /></form>
{#if form}<p>{form.signed} has signed</p>{/if}
