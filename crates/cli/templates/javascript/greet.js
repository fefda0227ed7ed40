export function greet(greeting, question) {
  return { message: `${greeting}, ${question.name}!` };
}
